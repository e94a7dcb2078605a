---
argument_specs:
  main:
    short_description: Install ringipam, and form or join one ring
    description:
      - A host without a configuration names all other hosts of the group. It joins their ring, or forms one if all agree.
      - A host with a configuration keeps it. The role fails if a variable contradicts that configuration.
    options:
      ringipam_iprange:
        description: The ranges that all hosts share, as CIDRs.
        type: list
        elements: str
        required: true
      ringipam_password:
        description: The secret that all hosts share. Keep it in a vault.
        type: str
        required: true
        no_log: true
      ringipam_package:
        description: The Debian package, as a file on the controller. Without it, ringipam must be installed already.
        type: str
        default: ""
      ringipam_group:
        description: The group of the inventory that has all hosts of the ring.
        type: str
        default: ringipam
      ringipam_address:
        description:
          - The name or address at which the other hosts reach this host. Set it in the inventory.
          - Without it, that is C(ansible_host), or else the name in the inventory.
        type: str
      ringipam_name:
        description: The name of this host in the ring. Without it, that is its host name.
        type: str
        default: ""
      ringipam_advertise:
        description:
          - The C(HOST) or C(HOST:PORT) that this host announces to the ring, such as the public address that a cloud maps to it.
          - Set it in the inventory. An empty text does not undo an earlier value.
        type: str
        default: ""
      ringipam_exclude:
        description: Addresses and CIDRs that no host of the ring allocates, but that can be claimed. One host with this variable is enough.
        type: list
        elements: str
        default: []
      ringipam_subnet:
        description: The subnet for requests that name none.
        type: str
        default: ""
      ringipam_on_restart:
        description: V(verify) if machines are restored from snapshots.
        type: str
        choices: ["", trust, verify]
        default: ""
      ringipam_docker:
        description: Connect Docker if it is installed.
        type: bool
        default: true
      ringipam_tunnels:
        description: Give the ring encrypted tunnels. A running ring is switched before any host is upgraded or joins.
        type: bool
        default: false
      ringipam_read_docker_api:
        description: Let the daemon read Docker's API. That right equals root on the host.
        type: bool
        default: false
      ringipam_read_podman_api:
        description: Let the daemon read Podman's API. That right equals root on the host.
        type: bool
        default: false
      ringipam_cni:
        description: Install the CNI plugin and a network, for containerd or CRI-O.
        type: bool
        default: false
      ringipam_dns:
        description: Serve the names of containers by DNS.
        type: bool
        default: false
      ringipam_docker_bridge:
        description: With DNS, connect Docker's default bridge. You restart Docker.
        type: bool
        default: false
      ringipam_page:
        description: Serve the page on loopback.
        type: bool
        default: false
      ringipam_use_data:
        description: Let a host without a configuration continue with the data in /var/lib/ringipam. Never use it for a copy or a backup.
        type: bool
        default: false
      ringipam_timeout:
        description: The longest wait for the other hosts and for the first address, in seconds.
        type: float
        default: 60
