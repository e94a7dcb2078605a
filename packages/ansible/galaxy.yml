---
namespace: ringipam
name: ringipam
version: 0.8.0
description: Install ringipam, form its ring, and manage leases, the address plan and networks
readme: README.md
authors:
  - The ringipam project
license:
  - Apache-2.0
tags:
  - networking
  - linux
build_ignore:
  - .ansible
  - .ansible-lint
