apiVersion: v1
kind: Service
metadata:
  name: {{ include "concord.name" . }}-peers
  labels: {{- include "concord.selector" . | nindent 4 }}
spec:
  # A node becomes ready only after it has found the others, so this name must also list nodes that are not ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "concord.selector" . | nindent 4 }}
  ports:
    - { name: peers, port: 4100 }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "concord.name" . }}
  labels: {{- include "concord.selector" . | nindent 4 }}
spec:
  selector: {{- include "concord.selector" . | nindent 4 }}
  ports:
    - { name: http, port: 4000 }
    {{- if .Values.etcd.enabled }}
    - { name: etcd, port: 2379 }
    {{- end }}
