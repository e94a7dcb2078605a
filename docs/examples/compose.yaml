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
