{{/* Short enough for "-controller-N" and the hash that a StatefulSet's label adds. */}}
{{- define "strandline.name" -}}
{{- ternary .Release.Name (printf "%s-strandline" .Release.Name) (contains "strandline" .Release.Name) | replace "." "-" | trunc 40 | trimSuffix "-" -}}
{{- end -}}

{{/* The domain under which each pod has its name. */}}
{{- define "strandline.podDomain" -}}
{{- printf "%s-pods.%s.svc.%s" (include "strandline.name" .) .Release.Namespace .Values.clusterDomain -}}
{{- end -}}

{{- define "strandline.serviceAccount" -}}
{{- .Values.serviceAccount.name | default (ternary (include "strandline.name" .) "default" .Values.serviceAccount.create) -}}
{{- end -}}

{{- define "strandline.selector" -}}
app.kubernetes.io/name: strandline
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "strandline.labels" -}}
{{ include "strandline.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{/* The addresses of the first three brokers. Takes the root and a format with %s for the host. */}}
{{- define "strandline.brokers" -}}
{{- $root := first . -}}
{{- $all := list -}}
{{- range until (min 3 $root.Values.broker.replicas | int) -}}
{{- $all = printf "%s-broker-%d.%s" (include "strandline.name" $root) . (include "strandline.podDomain" $root) | printf (last $) | append $all -}}
{{- end -}}
{{- join "," $all -}}
{{- end -}}

{{/* The value of --http for the first three brokers. */}}
{{- define "strandline.http" -}}
{{- include "strandline.brokers" (list . (ternary "https://%s:9644" "%s:9644" .Values.security.enabled)) -}}
{{- end -}}

{{/* Values that `helm upgrade --reuse-values` leaves out for an older release are read with `dig`. */}}
{{- define "strandline.restoreName" -}}
{{- dig "restore" "name" "" .Values.AsMap -}}
{{- end -}}

{{- define "strandline.clusterId" -}}
{{- $source := printf "%s/%s" .Release.Namespace .Release.Name -}}
{{- with include "strandline.restoreName" . -}}
{{- printf "%s/%s/%s" $source $.Values.clusterId . | sha256sum | trunc 16 | b64enc | trimSuffix "==" -}}
{{- else -}}
{{- .Values.clusterId | default ($source | sha256sum | trunc 16 | b64enc | trimSuffix "==") -}}
{{- end -}}
{{- end -}}

{{/* Each restore has its own directory, so it neither needs empty volumes nor touches their records. */}}
{{- define "strandline.logDirectory" -}}
/var/lib/strandline/{{ with include "strandline.restoreName" . }}restore-{{ . }}/{{ end }}data
{{- end -}}
