---
# `groups` has the whole inventory, whatever --limit says and whichever hosts are down.
ringipam_others: "{{ groups[ringipam_group] | reject('eq', inventory_hostname) | list }}"
ringipam_peers: >-
  {%- set peers = [] -%}
  {%- for host in ringipam_others -%}
  {%- set _ = peers.append(hostvars[host].ringipam_address | default(hostvars[host].ansible_host) | default(host)) -%}
  {%- endfor -%}
  {{ peers }}

# A wheel's command is in /usr/local/bin, which RHEL's sudo leaves out of PATH.
# Without ringipam, the shell reads the password first. Otherwise Ansible can report a broken pipe instead.
ringipam_command:
  - /bin/sh
  - -c
  - PATH="$PATH:/usr/local/bin"; [ "$1" != setup ] || command -v ringipam >/dev/null || read -r _; exec ringipam "$@"
  - sh

ringipam_is_new: "{{ not ringipam_files.results[0].stat.exists }}"
ringipam_has_data: "{{ ringipam_files.results[1].stat.exists }}"

ringipam_range_options: "{{ ([ringipam_iprange] | flatten) | map('regex_replace', '^', '--iprange=') | list }}"
ringipam_options: >-
  {{
    ['--timeout=' ~ ringipam_timeout]
    + ([ringipam_exclude] | flatten | map('regex_replace', '^', '--exclude=') | list)
    + (['--name=' ~ ringipam_name] if ringipam_name else [])
    + (['--advertise=' ~ ringipam_advertise] if ringipam_advertise else [])
    + (['--subnet=' ~ ringipam_subnet] if ringipam_subnet else [])
    + (['--on-restart=' ~ ringipam_on_restart] if ringipam_on_restart else [])
    + ([] if ringipam_docker | bool else ['--no-docker'])
    + (['--tunnels'] if ringipam_tunnels | bool else [])
    + (['--read-docker-api'] if ringipam_read_docker_api | bool else [])
    + (['--read-podman-api'] if ringipam_read_podman_api | bool else [])
    + (['--dns'] if ringipam_dns | bool else [])
    + (['--page'] if ringipam_page | bool else [])
  }}
ringipam_new_options: >-
  {{ ringipam_range_options + (['--use-data'] if ringipam_use_data | bool else []) + ['--'] + ringipam_peers }}
# With --iprange, `setup` would let a configured host that has lost its data begin a new ring. With data, it only compares.
ringipam_last_options: >-
  {{
    (ringipam_range_options if ringipam_has_data else [])
    + (['--cni'] if ringipam_cni | bool else [])
    + (['--docker-bridge'] if ringipam_docker_bridge | bool else [])
  }}
