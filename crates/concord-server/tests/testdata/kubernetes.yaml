# Three nodes in the namespace `default`. Needs Kubernetes 1.31 or newer (the ordinals of the pods begin at 1), an image
# `concord` that the nodes can pull, and three secrets:
#
#   head -c 32 /dev/urandom | base64 > secret
#   concord token generate > root-token
#   kubectl create secret generic concord-cluster-secret --from-file=secret
#   kubectl create secret generic concord-root-token --from-file=secret=root-token
#
#   concord cert ca
#   for n in 1 2 3; do
#     concord cert node --node-id $n --host concord-$n.concord-peers --host concord --host concord.default \
#       --host concord.default.svc --host concord.default.svc.cluster.local
#   done
#   kubectl create secret generic concord-tls --from-file=certs/ca.pem \
#     --from-file=concord-1.pem=certs/node-1.pem --from-file=concord-1-key.pem=certs/node-1-key.pem \
#     --from-file=concord-2.pem=certs/node-2.pem --from-file=concord-2-key.pem=certs/node-2-key.pem \
#     --from-file=concord-3.pem=certs/node-3.pem --from-file=concord-3-key.pem=certs/node-3-key.pem
#
# docs/operations/members.md says how to add and remove nodes, and how to replace a volume.
# Never put certs/ca-key.pem into a secret: it can make nodes and clients. In another namespace, replace `default` here
# and in CONCORD_HTTP_ALLOWED_HOSTS. docs/operations/tls.md explains the certificates.

apiVersion: v1
kind: Service
metadata:
  name: concord-peers
  labels: { app.kubernetes.io/name: concord }
spec:
  # A node becomes ready only after it has found the others, so this name must also list nodes that are not ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: concord }
  ports:
    - { name: peers, port: 4100 }
---
apiVersion: v1
kind: Service
metadata:
  name: concord
  labels: { app.kubernetes.io/name: concord }
spec:
  selector: { app.kubernetes.io/name: concord }
  ports:
    - { name: http, port: 4000 }
---
# The node ID of each pod. A pod whose volume is damaged or lost returns by itself, with the same id and certificate.
apiVersion: v1
kind: ConfigMap
metadata:
  name: concord-nodes
  labels: { app.kubernetes.io/name: concord }
data:
  concord-1.toml: "node_id = 1"
  concord-2.toml: "node_id = 2"
  concord-3.toml: "node_id = 3"
---
# One node can be down at a time: two of three are a quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: concord
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: concord }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: concord
  labels: { app.kubernetes.io/name: concord }
spec:
  serviceName: concord-peers
  replicas: 3
  ordinals: { start: 1 }
  # The first start needs all three at once.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app.kubernetes.io/name: concord }
  template:
    metadata:
      labels: { app.kubernetes.io/name: concord }
    spec:
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: { app.kubernetes.io/name: concord }
      containers:
        - name: concord
          image: concord
          args: ["start", "--profile", "prod", "--config", "/etc/concord/nodes/$(POD_NAME).toml"]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: CONCORD_DATA_DIR
              value: /data
            - name: CONCORD_AUTH_ROOT_TOKEN_FILE
              value: /etc/concord/token/secret
            - name: CONCORD_HTTP_LISTEN
              value: 0.0.0.0:4000
            - name: CONCORD_HTTP_ALLOWED_HOSTS
              value: concord,concord.default,concord.default.svc,concord.default.svc.cluster.local,concord-1.concord-peers,concord-2.concord-peers,concord-3.concord-peers
            # A stopping pod reports that it is not ready, and serves until the service sends it no more requests.
            - name: CONCORD_HTTP_DRAIN
              value: 5s
            - name: CONCORD_HTTP_TLS_CERTIFICATE
              value: /etc/concord/tls/$(POD_NAME).pem
            - name: CONCORD_HTTP_TLS_KEY
              value: /etc/concord/tls/$(POD_NAME)-key.pem
            - name: CONCORD_PEERS_LISTEN
              value: 0.0.0.0:4100
            - name: CONCORD_PEERS_ADVERTISE
              value: $(POD_NAME).concord-peers:4100
            - name: CONCORD_PEERS_SEEDS
              value: concord-1.concord-peers:4100,concord-2.concord-peers:4100,concord-3.concord-peers:4100
            - name: CONCORD_PEERS_SECRET_FILE
              value: /etc/concord/cluster/secret
            - name: CONCORD_PEERS_TLS_CERTIFICATE
              value: /etc/concord/tls/$(POD_NAME).pem
            - name: CONCORD_PEERS_TLS_KEY
              value: /etc/concord/tls/$(POD_NAME)-key.pem
            - name: CONCORD_PEERS_TLS_CA
              value: /etc/concord/tls/ca.pem
          ports:
            - { name: http, containerPort: 4000 }
            - { name: peers, containerPort: 4100 }
          # Restarts a node that does not answer. A node without a leader answers, and a restart would not help it.
          livenessProbe:
            httpGet: { path: /health, port: http, scheme: HTTPS }
            periodSeconds: 10
            failureThreshold: 6
          # A node is ready if it has a leader and has caught up.
          readinessProbe:
            httpGet: { path: /ready, port: http, scheme: HTTPS }
            periodSeconds: 2
          # A node with much data replays its log before it answers.
          startupProbe:
            httpGet: { path: /health, port: http, scheme: HTTPS }
            periodSeconds: 2
            failureThreshold: 150
          resources:
            requests: { cpu: 250m, memory: 512Mi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: ["ALL"] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: nodes, mountPath: /etc/concord/nodes, readOnly: true }
            - { name: tls, mountPath: /etc/concord/tls, readOnly: true }
            - { name: cluster-secret, mountPath: /etc/concord/cluster, readOnly: true }
            - { name: root-token, mountPath: /etc/concord/token, readOnly: true }
      volumes:
        - name: nodes
          configMap: { name: concord-nodes }
        - name: tls
          secret: { secretName: concord-tls, defaultMode: 0440 }
        - name: cluster-secret
          secret: { secretName: concord-cluster-secret, defaultMode: 0440 }
        - name: root-token
          secret: { secretName: concord-root-token, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        # A node that repairs itself keeps one set of damaged files beside its new data.
        resources:
          requests: { storage: 10Gi }
