# The seeds are not in the template of the pods, so that scaling restarts none of them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "concord.name" . }}
  labels: {{- include "concord.selector" . | nindent 4 }}
data:
  seeds: {{ include "concord.pods" . | replace " " ":4100," | trimSuffix "," }}
  # For the next upgrade: see scale-down.yaml.
  voters: {{ include "concord.voters" . | quote }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "concord.name" . }}
  labels: {{- include "concord.selector" . | nindent 4 }}
spec:
  serviceName: {{ include "concord.name" . }}-peers
  replicas: {{ .Values.replicaCount }}
  ordinals: { start: 1 }
  # The first start needs all nodes at once.
  podManagementPolicy: Parallel
  # A volume may hold the only copy of the data. A pod whose member was removed joins again with its volume.
  persistentVolumeClaimRetentionPolicy: { whenScaled: Retain, whenDeleted: Retain }
  selector:
    matchLabels: {{- include "concord.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "concord.selector" . | nindent 8 }}
      {{- $scrape := ternary (dict "prometheus.io/scrape" "true" "prometheus.io/port" "9568") dict .Values.metrics.annotations }}
      annotations: {{ merge dict .Values.podAnnotations $scrape | toJson }}
    spec:
      {{- include "concord.pod" . | nindent 6 }}
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ . }}
      {{- end }}
      {{- include "concord.placement" . | nindent 6 }}
      containers:
        - name: concord
          {{- include "concord.image" . | nindent 10 }}
          args: ["start", "--profile", "prod"]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            # Empty, and so not set, unless the pod has this label.
            - name: CONCORD_CLUSTER_ZONE
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" }
            - name: CONCORD_PEERS_SEEDS
              valueFrom:
                configMapKeyRef: { name: {{ include "concord.name" . }}, key: seeds }
            {{- range $name, $value := merge dict .Values.settings (include "concord.settings" . | fromYaml) }}
            {{- /* Helm reads every number as a float, and would write a large one with an exponent. */}}
            - { name: {{ $name }}, value: {{ ternary (toJson $value) (toString $value) (kindIs "float64" $value) | quote }} }
            {{- end }}
          {{- with .Values.backup.s3.existingSecret }}
          envFrom:
            - secretRef: { name: {{ . }} }
          {{- end }}
          ports:
            - { name: http, containerPort: 4000 }
            - { name: peers, containerPort: 4100 }
            - { name: metrics, containerPort: 9568 }
            {{- if .Values.etcd.enabled }}
            - { name: etcd, containerPort: 2379 }
            {{- end }}
          # Restarts a node that does not answer. A node without a leader answers, and a restart would not help it.
          livenessProbe:
            httpGet: { path: /health, port: metrics }
            periodSeconds: 10
            failureThreshold: 6
          # A node is ready if it has a leader and has caught up. After the loss of its volume, it must also have its vote back.
          readinessProbe:
            httpGet: { path: /ready, port: metrics }
            periodSeconds: 2
          # A node with much data replays its log before it answers.
          startupProbe:
            httpGet: { path: /health, port: metrics }
            periodSeconds: 2
            failureThreshold: 150
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /data }
            {{- include "concord.mounts" . | nindent 12 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.persistence.size }} }
