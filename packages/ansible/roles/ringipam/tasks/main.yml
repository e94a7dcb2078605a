---
- name: Check that this host is in the group of the ring
  ansible.builtin.assert:
    that: inventory_hostname in groups.get(ringipam_group, [])
    fail_msg: >-
      {{ inventory_hostname }} is not in the group {{ ringipam_group }}: put all hosts of the ring into that group, or
      set ringipam_group
    quiet: true

- name: Look for a configuration and data
  ansible.builtin.stat:
    path: "{{ item }}"
    get_checksum: false
    get_mime: false
    get_attributes: false
  loop:
    - /etc/ringipam/ringipam.toml
    - /var/lib/ringipam/ringipam.db
  register: ringipam_files

- name: Switch the tunnels on first
  ansible.builtin.include_tasks: tunnels_first.yml
  when: ringipam_tunnels | bool and not ringipam_is_new

- name: Copy the package
  ansible.builtin.copy:
    src: "{{ ringipam_package }}"
    dest: /var/cache/ringipam.deb
    mode: "0644"
  diff: false
  register: ringipam_copy
  when: ringipam_package | length > 0

# In check mode, a new package is not on the host, so the remaining tasks could not say what it would do.
- name: Install and set up
  when: not (ansible_check_mode and ringipam_copy is changed)
  block:
    - name: Install the package
      ansible.builtin.apt:
        deb: /var/cache/ringipam.deb
        install_recommends: true
        update_cache: "{{ ringipam_is_new and not ansible_check_mode }}"
      throttle: "{{ 0 if ringipam_is_new else 1 }}" # an upgrade restarts the daemon
      register: ringipam_install
      when: ringipam_package | length > 0

    - name: Start a new host
      ansible.builtin.include_tasks: new.yml
      when: ringipam_is_new and not (ansible_check_mode and ringipam_install is changed)

    # This is a task of its own, as a new ring needs the daemons of all hosts, and Ansible runs only `forks` at a time.
    - name: Wait for the ring, and connect containers
      ansible.builtin.include_tasks: setup.yml
      vars:
        ringipam_step: Wait for the ring, and connect containers
        ringipam_arguments: "{{ ringipam_last_options }}"
        ringipam_only_look: false
      when: not (ansible_check_mode and (ringipam_is_new or ringipam_install is changed))

    # No running host of the ring was in the play, as with --limit.
    - name: Switch the tunnels on
      ansible.builtin.include_tasks: tunnels_on.yml
      when: ringipam_tunnels | bool and not ansible_check_mode and not ringipam_setup.tunnels
