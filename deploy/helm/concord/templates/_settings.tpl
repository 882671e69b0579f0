{{/* The variables of a node. Each node chooses its id at its first start. */}}
{{- define "concord.settings" -}}
{{- $any := ternary "0.0.0.0" "[::]" (empty .Values.ipv6) -}}
CONCORD_DATA_DIR: /data/concord
CONCORD_CLUSTER_VOTERS: {{ include "concord.voters" . | quote }}
CONCORD_HTTP_LISTEN: "{{ $any }}:4000"
CONCORD_HTTP_ALLOWED_HOSTS: {{ include "concord.hosts" . | quote }}
{{- /* A stopping pod reports that it is not ready, and serves until the service sends it no more requests. */}}
CONCORD_HTTP_DRAIN: 5s
CONCORD_METRICS_LISTEN: "{{ $any }}:9568"
CONCORD_METRICS_PUBLIC: "true"
CONCORD_METRICS_PLAINTEXT: "true"
CONCORD_PEERS_LISTEN: "{{ $any }}:4100"
CONCORD_PEERS_ADVERTISE: $(POD_NAME).{{ include "concord.domain" . }}:4100
CONCORD_PEERS_SECRET_FILE: /etc/concord/secrets/cluster-secret
{{- if .Values.auth.enabled }}
CONCORD_AUTH_MODE: "on"
CONCORD_AUTH_ROOT_TOKEN_FILE: /etc/concord/secrets/root-token
{{- else }}
CONCORD_AUTH_MODE: "off"
{{- end }}
{{- if .Values.etcd.enabled }}
CONCORD_ETCD_LISTEN: "{{ $any }}:2379"
CONCORD_ETCD_ADVERTISE: $(POD_NAME).{{ include "concord.domain" . }}:2379
{{- end }}
{{- if eq .Values.tls.mode "none" }}
CONCORD_HTTP_PLAINTEXT: "true"
CONCORD_PEERS_PLAINTEXT: "true"
{{- else }}
CONCORD_HTTP_TLS_CERTIFICATE: /etc/concord/tls/tls.crt
CONCORD_HTTP_TLS_KEY: /etc/concord/tls/tls.key
CONCORD_PEERS_TLS_CERTIFICATE: /etc/concord/tls/tls.crt
CONCORD_PEERS_TLS_KEY: /etc/concord/tls/tls.key
CONCORD_PEERS_TLS_CA: /etc/concord/tls/ca.crt
CONCORD_PEERS_TLS_NODE_IDS: "false"
{{- if .Values.tls.requireClientCertificates }}
CONCORD_HTTP_TLS_CLIENT_CA: /etc/concord/tls/ca.crt
{{- end }}
{{- end }}
{{- with .Values.backup }}
{{- if .interval }}
CONCORD_BACKUP_INTERVAL: {{ .interval | quote }}
CONCORD_BACKUP_KEEP_COUNT: {{ .keepCount | quote }}
{{- end }}
{{- if .s3.url }}
CONCORD_BACKUP_S3_URL: {{ .s3.url | quote }}
CONCORD_BACKUP_S3_CREDENTIALS: {{ ternary "platform" "keys" (empty .s3.existingSecret) }}
{{- with .s3.endpoint }}
CONCORD_BACKUP_S3_ENDPOINT: {{ quote . }}
{{- end }}
{{- with .s3.region }}
CONCORD_BACKUP_S3_REGION: {{ quote . }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
