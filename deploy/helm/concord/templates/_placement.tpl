{{/* Spreads the pods over machines and zones. */}}
{{- define "concord.placement" -}}
{{- $ours := dict "matchLabels" (include "concord.selector" . | fromYaml) -}}
{{- /* A pod with any constraint loses the default ones of the scheduler, which include zones. */ -}}
{{- $constraints := .Values.topologySpreadConstraints | default (list
  (dict "topologyKey" "kubernetes.io/hostname" "whenUnsatisfiable" .Values.whenUnsatisfiable)
  (dict "topologyKey" "topology.kubernetes.io/zone" "whenUnsatisfiable" "ScheduleAnyway")) -}}
{{- /* Without `Honor`, a tainted machine counts as an empty one, and no other machine gets a second pod. */ -}}
{{- $common := dict "maxSkew" 1 "nodeTaintsPolicy" "Honor" "labelSelector" $ours -}}
topologySpreadConstraints:
  {{- range $constraints }}
  {{- $constraint := deepCopy $common }}
  {{- range $name, $value := . }}{{ $_ := set $constraint $name $value }}{{ end }}
  - {{ toJson $constraint }}
  {{- end }}
{{- $affinity := .Values.affinity | default dict }}
{{- if eq .Values.whenUnsatisfiable "ScheduleAnyway" }}
{{- /* On machines without a zone, the scheduler ignores all constraints with `ScheduleAnyway`, also that for machines. */}}
{{- $apart := dict "weight" 100 "podAffinityTerm" (dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $ours) }}
{{- $affinity = merge (deepCopy $affinity) (dict "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" (list $apart))) }}
{{- end }}
{{- with $affinity }}
affinity: {{ toJson . }}
{{- end }}
{{- end }}
