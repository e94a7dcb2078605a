# Two containers with addresses from ringipam: docker compose up -d
# The network gets a subnet that no other host has, so the same file works on every host. See docs/docker.md.
services:
  web:
    image: busybox
    command: ["busybox", "httpd", "-f", "-h", "/etc"]
    stop_signal: SIGKILL # as the first process, busybox ignores SIGTERM
  client:
    image: busybox
    command: ["sleep", "86400"] # docker compose exec client wget -qO- http://web/hostname
    stop_signal: SIGKILL

networks:
  default:
    ipam:
      driver: ringipam
      # Compose 2.40 drops `options`. To choose the subnet, name it here, and cover it with a pool:
      # config: [{subnet: 10.32.200.0/24}]
    # Or make the network with `docker network create`, and write this in place of `ipam`:
    # name: web
    # external: true
