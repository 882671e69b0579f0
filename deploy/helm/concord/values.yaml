# The number of nodes. 0 pauses the cluster. No scaling deletes a volume.
replicaCount: 3

# How many nodes vote: 3, 5 or 7. The others serve clients, and stand by. If empty, 5 with five or more nodes, else 3.
# Set it if another tool than Helm scales the nodes, and then run at least that many.
voters: ""

# Listens on IPv6 and IPv4. Pods without an IPv4 address need it.
ipv6: false

# With the chart of a checkout, build the image with deploy/docker/Dockerfile, and push it where the cluster can pull it.
image:
  repository: concord
  # If empty, the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Serves clients of etcd on port 2379.
etcd:
  enabled: false

auth:
  # Sets `auth.mode` to `on`. With false it is `off`, and every client that reaches a pod may do everything.
  enabled: true
  # A secret with the keys `cluster-secret` and `root-token`. If empty, the chart creates one, and keeps it on upgrades.
  # Tools that only render the chart, such as Argo CD, need an existing one.
  existingSecret: ""

tls:
  # `none`, `certManager` or `secret`. With TLS, clients and peers use it.
  mode: none
  # For `certManager`: the issuer must put `ca.crt` into the secret, as a CA issuer does.
  issuerRef: { name: "", kind: Issuer }
  # For `secret`: a secret with `tls.crt`, `tls.key` and `ca.crt`. The certificate must serve for servers and clients, and
  # have the names that `helm template` shows in CONCORD_HTTP_ALLOWED_HOSTS.
  secretName: ""
  # Each client must present a certificate of the same authority. The probes need none.
  requireClientCertificates: false
  # Further names by which clients reach the nodes. They are also accepted without TLS.
  extraHosts: []

backup:
  # Such as 6h. If empty, there are no scheduled backups.
  interval: ""
  keepCount: 10
  # Without a bucket, a backup is on the volume of the node that made it, and is deleted with that volume.
  s3:
    # s3://BUCKET or s3://BUCKET/PREFIX
    url: ""
    endpoint: ""
    region: ""
    # A secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. If empty, the credentials of the platform are used.
    existingSecret: ""

# The metrics are on port 9568, without TLS and without a token. They contain names of tenants, but no keys.
metrics:
  # Adds the annotations prometheus.io/scrape and prometheus.io/port.
  annotations: true
  # For the Prometheus operator.
  podMonitor: { enabled: false, labels: {} }

# The store holds about half of the memory limit.
resources:
  requests: { cpu: 250m, memory: 512Mi }
  limits: { memory: 2Gi }

# A node that repairs itself keeps one set of damaged files beside its new data.
persistence:
  size: 10Gi
  storageClass: ""

# Lets one node be evicted at a time. A single node has no budget.
podDisruptionBudget:
  enabled: true

# Further settings as variables, such as CONCORD_LOGGING_FILTER: debug. See docs/reference/config.md.
settings: {}

clusterDomain: cluster.local
serviceAccountName: ""
podAnnotations: {}
nodeSelector: {}
tolerations: []
# `DoNotSchedule` never puts two nodes on one machine while another has none. `ScheduleAnyway` only prefers that.
# Machines with a taint that the pods do not tolerate do not count.
whenUnsatisfiable: DoNotSchedule
# If empty, the pods spread over the machines, and prefer different zones. A list replaces both constraints. Each entry
# needs `topologyKey` and `whenUnsatisfiable`. By default it has `maxSkew: 1`, honours taints and selects these pods.
topologySpreadConstraints: []
affinity: {}
