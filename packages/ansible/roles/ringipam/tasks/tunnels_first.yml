---
# A daemon with `tunnels = true` cuts its containers off in a ring without tunnels. So a running ring is switched before
# any daemon is upgraded or joins.
- name: Tunnels | Ask the daemon
  ansible.builtin.command:
    argv: "{{ ringipam_command + [item, '--json'] }}"
    expand_argument_vars: false
  loop: [status, tunnels]
  check_mode: false
  register: ringipam_asked
  changed_when: false
  failed_when: false # a daemon that is down has nothing to switch

- name: Tunnels | Switch a running ring
  when:
    - ringipam_asked.results | map(attribute='rc') | unique == [0]
    - (ringipam_asked.results[0].stdout | from_json).cluster is not none
    - (ringipam_asked.results[1].stdout | from_json).state != 'on'
  block:
    - name: Tunnels | Prepare this host
      ansible.builtin.include_tasks: setup.yml
      vars:
        ringipam_step: Prepare this host for tunnels
        ringipam_arguments: []
        ringipam_only_look: false

    - name: Tunnels | Switch them on
      ansible.builtin.include_tasks: tunnels_on.yml
