---
# Runs `ringipam setup` with ringipam_arguments, and puts its result into ringipam_setup.
- name: "Setup | {{ ringipam_step }}"
  ansible.builtin.command:
    argv: >-
      {{
        ringipam_command
        + ['setup', '--yes', '--json', '--password-file=-']
        + (['--dry-run'] if ringipam_only_look or ansible_check_mode else [])
        + ringipam_options + ringipam_arguments
      }}
    stdin: "{{ ringipam_password }}"
    expand_argument_vars: false
  check_mode: false
  no_log: true
  register: ringipam_run
  changed_when: not ringipam_only_look and ringipam_run.rc | default(1) == 0 and (ringipam_run.stdout | from_json).changed
  failed_when: false # no_log would hide the reason

- name: Setup | Show why it has failed
  ansible.builtin.fail:
    msg: >-
      {{
        ringipam_run.stderr if ringipam_run.rc | default(127) != 127
        else 'cannot run ringipam: install it, or set ringipam_package'
      }}
  when: ringipam_run.rc | default(1) != 0

- name: Setup | Keep the result
  ansible.builtin.set_fact:
    ringipam_setup: "{{ ringipam_run.stdout | from_json }}"

- name: Setup | Show its warnings
  ansible.builtin.debug:
    var: ringipam_setup.warnings
  when: not ringipam_only_look and ringipam_setup.warnings | length > 0
