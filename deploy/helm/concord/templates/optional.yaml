{{- if and .Values.podDisruptionBudget.enabled (gt (int .Values.replicaCount) 1) }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "concord.name" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "concord.selector" . | nindent 6 }}
{{- end }}
{{- if eq .Values.tls.mode "certManager" }}
---
# One certificate for all nodes. They load a renewed one without a restart.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "concord.name" . }}
spec:
  secretName: {{ include "concord.name" . }}-tls
  {{- $_ := required "tls.mode `certManager` needs tls.issuerRef.name" .Values.tls.issuerRef.name }}
  issuerRef: {{ toJson .Values.tls.issuerRef }}
  privateKey: { algorithm: ECDSA, size: 256 }
  usages: [digital signature, server auth, client auth]
  dnsNames: {{ include "concord.hosts" . | splitList "," | toJson }}
{{- end }}
{{- if .Values.metrics.podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "concord.name" . }}
  labels: {{ toJson .Values.metrics.podMonitor.labels }}
spec:
  selector:
    matchLabels: {{- include "concord.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
{{- end }}
