apiVersion: v2
name: concord
description: A strongly consistent, durable key-value store that also serves clients of etcd
type: application
version: 0.12.0
appVersion: 0.12.0
# The ordinals of the pods begin at 1.
kubeVersion: ">=1.31.0-0"
