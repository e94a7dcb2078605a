---
galaxy_info:
  author: The ringipam project
  description: Install ringipam, and form or join one ring
  license: Apache-2.0
  min_ansible_version: "2.19"
  platforms:
    - name: Debian
      versions: [all]
    - name: Ubuntu
      versions: [all]
dependencies: []
