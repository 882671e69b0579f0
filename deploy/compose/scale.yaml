# Any number of nodes from three on, all with the same settings. Three vote, and the others stand by. Clients need a
# token, and there is no TLS. An application that calls `Concord::from_env` takes the same settings in its own image,
# except CONCORD_HTTP_ALLOWED_HOSTS.
#
#   echo "$(head -c 32 /dev/urandom | base64)" > deploy/compose/cluster-secret
#   docker build -f deploy/docker/Dockerfile -t concord .
#   docker run --rm concord token generate > deploy/compose/root-token
#   docker compose -f deploy/compose/scale.yaml up --detach --wait
#   echo CONCORD_CLUSTER_ALLOW_NEW=false > deploy/compose/.env
#   docker compose -f deploy/compose/scale.yaml up --detach --wait --scale node=10
#   docker compose -f deploy/compose/scale.yaml exec node concord --token-file /run/secrets/root-token members
#
# Set CONCORD_CLUSTER_ALLOW_NEW to false once the cluster exists, as the line with `.env` does. Otherwise new
# containers form a second, empty cluster if they find no old one, as with `up --scale node=10` after `stop`. That
# cluster serves clients until it finds the older one.
#
# Each container has a volume without a name. Pause the cluster with `stop` and `start`. After `down`, the next `up`
# creates new, empty volumes. compose.yaml has named volumes for three nodes.
#
# The cluster loses its quorum if you scale below three, or if `up` removes stopped containers that vote. So after
# `stop`, give `up` the same `--scale` as before. If the quorum is lost, see docs/operations/lost-quorum.md, and run:
#
#   docker compose -f deploy/compose/scale.yaml exec node concord --token-file /run/secrets/root-token cluster recover
#
# Only a node with data can check the token. `exec --index N` chooses another container.

name: concord-scale

services:
  node:
    image: concord
    pull_policy: never
    build: { context: ../.., dockerfile: deploy/docker/Dockerfile }
    environment:
      CONCORD_CLUSTER_VOTERS: 3
      # The nodes of another project cannot join, even on the same network and with the same secret.
      CONCORD_CLUSTER_NAME: ${COMPOSE_PROJECT_NAME}
      # Only if it is set: `true` would allow an empty cluster also beside backups.
      CONCORD_CLUSTER_ALLOW_NEW:
      CONCORD_PEERS_LISTEN: 0.0.0.0:4100
      # The name of the service has the addresses of all its containers.
      CONCORD_PEERS_SEEDS: node:4100
      CONCORD_PEERS_SECRET_FILE: /run/secrets/cluster-secret
      CONCORD_AUTH_MODE: "on"
      CONCORD_AUTH_ROOT_TOKEN_FILE: /run/secrets/root-token
      CONCORD_HTTP_ALLOWED_HOSTS: node
    # `docker compose port --index N node 4000` shows the port of a container.
    ports: ["127.0.0.1::4000"]
    deploy:
      replicas: 3
      # The store holds about a third of it.
      resources: { limits: { memory: 512M } }
    # With `on-failure`, the nodes would stay down after a reboot.
    restart: unless-stopped
    stop_grace_period: 30s
    secrets: [cluster-secret, root-token]

secrets:
  cluster-secret:
    file: ./cluster-secret
  root-token:
    file: ./root-token
