---
# The first host switches the whole ring, or fails and changes nothing.
- name: Tunnels | Run `ringipam tunnels on`
  ansible.builtin.command:
    argv: "{{ ringipam_command + ['tunnels', 'on', '--json'] }}"
    expand_argument_vars: false
  throttle: 1
  register: ringipam_switch
  changed_when: ringipam_switch.rc == 0 and (ringipam_switch.stdout | from_json).changed
