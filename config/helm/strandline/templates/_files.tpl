{{/* The files in /etc/strandline. Each template takes the root and further arguments in a list. */}}

{{- define "strandline.adminFile" -}}
admin.properties: |
  {{- if .Values.security.enabled }}
  security.protocol=SASL_SSL
  sasl.mechanism=PLAIN
  sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="${file:/etc/secrets/security/admin-password}";
  ssl.truststore.type=PEM
  ssl.truststore.location=/etc/secrets/security/ca.crt
  {{- else }}
  security.protocol=PLAINTEXT
  {{- end }}
{{- end -}}

{{/* The properties of a node. Takes the role and the number of the pod. */}}
{{- define "strandline.nodeProperties" -}}
{{- $root := index . 0 -}}
{{- $number := index . 2 -}}
{{- $host := printf "%s-%s-%d.%s" (include "strandline.name" $root) (index . 1) $number (include "strandline.podDomain" $root) -}}
{{- if eq (index . 1) "controller" -}}
node.id={{ add 1000 $number }}
process.roles=controller
listeners=CONTROLLER://:9093
advertised.listeners=CONTROLLER://{{ $host }}:9093
{{- else -}}
node.id={{ $number }}
advertised.listeners=CLIENT://{{ $host }}:9092,INTERNAL://{{ $host }}:9094
{{- if $root.Values.external.enabled }},EXTERNAL://{{ include "strandline.externalAddress" (list $root $number) }}{{ end }}
{{- include "strandline.brokerProperties" $root }}
{{- end }}
{{- include "strandline.sharedProperties" $root }}
{{- end -}}

{{/* The properties of the first pods of a role. Takes the role and the number of pods. */}}
{{- define "strandline.nodeFiles" -}}
{{- $root := index . 0 -}}
{{- $role := index . 1 -}}
{{- range $number := until (index . 2 | int) }}
{{ include "strandline.name" $root }}-{{ $role }}-{{ $number }}.properties: |
  {{- include "strandline.nodeProperties" (list $root $role $number) | nindent 2 }}
{{- end }}
{{- end -}}

{{/* The files of the pods of a role. Takes the role and the number of pods. */}}
{{- define "strandline.roleFiles" -}}
{{- $root := index . 0 -}}
{{- include "strandline.adminFile" $root }}
{{- include "strandline.nodeFiles" . }}
{{- if and (include "strandline.restoreName" $root) (eq (index . 1) "controller") }}
restore.properties: |
  {{- include "strandline.nodeProperties" (list $root "controller" 0) | nindent 2 }}
  {{- include "strandline.storeProperties" $root | trim | nindent 2 }}
{{- end }}
{{- end -}}

{{/* The name of a role's ConfigMap, which changes with the settings and not with the number of pods. */}}
{{- define "strandline.configMap" -}}
{{- $root := index . 0 -}}
{{- $content := include "strandline.roleFiles" (append . 1) -}}
{{- if and (eq (index . 1) "broker") $root.Values.external.enabled -}}
{{- $content = print $content (pick $root.Values.external "type" "domain" "hosts" "firstNodePort" | toJson) -}}
{{- end -}}
{{- printf "%s-%s-%s" (include "strandline.name" $root) (index . 1) (sha256sum $content | trunc 10) -}}
{{- end -}}
