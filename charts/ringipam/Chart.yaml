apiVersion: v2
name: ringipam
description: The pod network of a cluster, with addresses from one range that all nodes share
type: application
version: 0.8.0
appVersion: 0.8.0
