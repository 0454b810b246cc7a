{{- /* A pod keeps its settings until it is replaced: the ConfigMaps that pods still mount stay as they are. */}}
{{- $name := include "strandline.name" . }}
{{- /* This one has a fixed name, for the pods of others. */}}
{{- $all := dict $name (include "strandline.adminFile" .) }}
{{- $current := dict }}
{{- range $role := list "controller" "broker" }}
{{- $pods := list $ $role (get $.Values $role).replicas }}
{{- $_ := set $all $name (print (get $all $name) (include "strandline.nodeFiles" $pods)) }}
{{- $_ := set $current (include "strandline.configMap" (list $ $role)) (include "strandline.roleFiles" $pods) }}
{{- end }}
{{- range $pod := include "strandline.livePods" . | fromJsonArray }}
{{- with (lookup "v1" "ConfigMap" $.Release.Namespace $pod.configMap).data }}{{ $_ := set $all $pod.configMap (toYaml .) }}{{ end }}
{{- end }}
{{- range $map, $files := mergeOverwrite $all $current }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $map }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "strandline.labels" $ | nindent 4 }}
  annotations:
    # Argo CD renders without the live pods.
    argocd.argoproj.io/sync-options: Prune=false
    # Otherwise the application would be out of sync as long as an earlier ConfigMap exists.
    argocd.argoproj.io/compare-options: IgnoreExtraneous
data:
  {{- $files | nindent 2 }}
{{- end }}
