# Any number of nodes from zero on, without volumes and without seeds. A bucket has the data, and tells new nodes where
# the members are. Clients need a token, and there is no TLS. An application that calls `Concord::from_env` takes
# the same settings in its own image, except CONCORD_HTTP_ALLOWED_HOSTS. See docs/operations/without-disks.md.
#
#   echo "$(head -c 32 /dev/urandom | base64)" > deploy/compose/cluster-secret
#   docker build -f deploy/docker/Dockerfile -t concord .
#   docker run --rm concord token generate > deploy/compose/root-token
#   export CONCORD_BACKUP_S3_URL=s3://BUCKET/PREFIX CONCORD_BACKUP_S3_REGION=us-east-1
#   export CONCORD_BACKUP_S3_ACCESS_KEY_ID=... CONCORD_BACKUP_S3_SECRET_ACCESS_KEY=...
#   export CONCORD_BACKUP_S3_ENDPOINT=https://HOST:PORT      # not for Amazon S3
#   export CONCORD_BACKUP_S3_ALLOW_HTTP=true                 # only for an endpoint with http://
#   docker compose -f deploy/compose/without-disks.yaml up --detach --wait
#   export CONCORD_CLUSTER_ALLOW_NEW=false
#   docker compose -f deploy/compose/without-disks.yaml up --detach --wait --scale node=10
#   docker compose -f deploy/compose/without-disks.yaml down
#   docker compose -f deploy/compose/without-disks.yaml up --detach --wait      # continues with the same data
#
# Set CONCORD_CLUSTER_ALLOW_NEW to false once the cluster exists. Otherwise a mistake in the prefix gives a new, empty
# cluster.
#
# The last node that stops uploads the remaining writes. If the bucket fails at that time, only its container has them,
# and `down` removes that. So check `concord health` first, or use `stop` and check that all nodes have exited with 0.
#
# After a crash of all nodes, new ones wait. To continue without the writes of about the last second, run:
#
#   docker compose -f deploy/compose/without-disks.yaml exec node concord backup continue "$CONCORD_BACKUP_S3_URL" --yes
#
# With CONCORD_CLUSTER_TAKEOVER_AFTER=30s they continue by themselves, but stop serving during an outage of the bucket.

name: concord-without-disks

services:
  node:
    image: concord
    pull_policy: never
    build: { context: ../.., dockerfile: deploy/docker/Dockerfile }
    environment:
      # This directory ends with its container.
      CONCORD_DATA_DIR: /var/tmp/concord
      CONCORD_CLUSTER_FROM_ARCHIVE: "true"
      # Only if it is set: `true` would allow an empty cluster also beside backups.
      CONCORD_CLUSTER_ALLOW_NEW:
      CONCORD_BACKUP_S3_URL: ${CONCORD_BACKUP_S3_URL:?set it to s3://BUCKET/PREFIX}
      CONCORD_BACKUP_S3_ACCESS_KEY_ID: ${CONCORD_BACKUP_S3_ACCESS_KEY_ID:?set it to the id of an access key}
      CONCORD_BACKUP_S3_SECRET_ACCESS_KEY: ${CONCORD_BACKUP_S3_SECRET_ACCESS_KEY:?set it to the secret of that key}
      # A variable without a value reaches the container only if you have set it.
      CONCORD_BACKUP_S3_ENDPOINT:
      CONCORD_BACKUP_S3_REGION:
      CONCORD_BACKUP_S3_ALLOW_HTTP:
      CONCORD_CLUSTER_TAKEOVER_AFTER:
      CONCORD_PEERS_LISTEN: 0.0.0.0:4100
      CONCORD_PEERS_SECRET_FILE: /run/secrets/cluster-secret
      CONCORD_AUTH_MODE: "on"
      CONCORD_AUTH_ROOT_TOKEN_FILE: /run/secrets/root-token
      CONCORD_HTTP_ALLOWED_HOSTS: node
    # The image declares /data as a volume. With this mount, Docker creates none. It is the home of the image's user.
    tmpfs: ["/data:uid=10001"]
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
