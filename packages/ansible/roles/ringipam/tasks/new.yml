---
- name: Look at the other hosts
  ansible.builtin.include_tasks: setup.yml
  vars:
    ringipam_step: Look at the other hosts
    ringipam_arguments: "{{ ringipam_new_options }}"
    ringipam_only_look: true

# `setup` ignores addresses of its own host. If all are, as with forwarded ports of 127.0.0.1, it would begin a ring alone.
- name: Check that each other host has an address of its own
  ansible.builtin.assert:
    that: ringipam_setup.hosts | length == ringipam_others | length
    fail_msg: >-
      {{ ringipam_others | join(', ') }} have the addresses {{ ringipam_peers | join(', ') }}, of which some are equal or
      belong to {{ inventory_hostname }}. Two rings could form: set ringipam_address for each host in the inventory
    quiet: true

- name: Configure and start the daemon
  ansible.builtin.include_tasks: setup.yml
  vars:
    ringipam_step: Configure and start the daemon
    ringipam_arguments: "{{ ['--no-wait'] + ringipam_new_options }}"
    ringipam_only_look: false
