{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "concord.name" .) }}
{{- /* The job runs in the settings of the new release, so it is left out if it is known to have nothing to do. */}}
{{- if or (not $running) (gt (int $running.spec.replicas) (int .Values.replicaCount)) }}
# Removes members from the cluster before their pods are deleted. Otherwise they would still count in every majority.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "concord.name" . }}-scale-down
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 3
  template:
    spec:
      {{- include "concord.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: concord
          {{- include "concord.image" . | nindent 10 }}
          {{- $pods := include "concord.pods" . | trim | splitList " " }}
          {{- $scheme := ternary "http" "https" (eq .Values.tls.mode "none") }}
          args: ["cluster", "keep", "--timeout", "1m"{{ if .Values.auth.enabled }}, "--token-file", "/etc/concord/secrets/root-token"{{ end }}{{ range $pods }}, "{{ . }}:4100"{{ end }}]
          env:
            - { name: CONCORD_ENDPOINTS, value: "{{ range $pods }}{{ $scheme }}://{{ . }}:4000,{{ end }}" }
            {{- if ne .Values.tls.mode "none" }}
            - { name: CONCORD_CA_CERT, value: /etc/concord/tls/ca.crt }
            - { name: CONCORD_CLIENT_CERT, value: /etc/concord/tls/tls.crt }
            - { name: CONCORD_CLIENT_KEY, value: /etc/concord/tls/tls.key }
            {{- end }}
          volumeMounts: {{- include "concord.mounts" . | nindent 12 }}
{{- end }}
