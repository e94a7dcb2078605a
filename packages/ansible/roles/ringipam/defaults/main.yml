---
# meta/argument_specs.yml explains these variables.
ringipam_group: ringipam
ringipam_package: ""
ringipam_name: ""
ringipam_advertise: ""
ringipam_exclude: []
ringipam_subnet: ""
ringipam_on_restart: ""
ringipam_docker: true
ringipam_tunnels: false
ringipam_read_docker_api: false
ringipam_read_podman_api: false
ringipam_cni: false
ringipam_dns: false
ringipam_docker_bridge: false
ringipam_page: false
ringipam_use_data: false
ringipam_timeout: 60
