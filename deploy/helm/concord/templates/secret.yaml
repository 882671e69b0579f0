{{- if not .Values.auth.existingSecret }}
{{- $old := (lookup "v1" "Secret" .Release.Namespace (include "concord.name" .)).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "concord.name" . }}
  labels: {{- include "concord.selector" . | nindent 4 }}
  # The volumes stay after `helm uninstall`, and their data needs this token.
  annotations: { helm.sh/resource-policy: keep }
data:
  cluster-secret: {{ get $old "cluster-secret" | default (randAlphaNum 43 | b64enc) }}
  root-token: {{ get $old "root-token" | default (printf "sk_concord_%s" (randAlphaNum 43) | b64enc) }}
{{- end }}
