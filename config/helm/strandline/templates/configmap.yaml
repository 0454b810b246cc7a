{{- $name := include "strandline.name" . }}
{{- $domain := include "strandline.podDomain" . }}
{{- $shared := include "strandline.sharedProperties" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "strandline.labels" . | nindent 4 }}
data:
  {{- range until (int .Values.controller.replicas) }}
  {{ $name }}-controller-{{ . }}.properties: |
    node.id={{ add 1000 . }}
    process.roles=controller
    listeners=CONTROLLER://:9093
    advertised.listeners=CONTROLLER://{{ $name }}-controller-{{ . }}.{{ $domain }}:9093
    {{- $shared | trim | nindent 4 }}
  {{- end }}
  {{- range $number := until (int .Values.broker.replicas) }}
  {{- $host := printf "%s-broker-%d.%s" $name $number $domain }}
  {{ $name }}-broker-{{ $number }}.properties: |
    node.id={{ $number }}
    advertised.listeners=CLIENT://{{ $host }}:9092,INTERNAL://{{ $host }}:9094
    {{- if $.Values.external.enabled }},EXTERNAL://{{ include "strandline.externalAddress" (list $ $number) }}{{ end }}
    {{- include "strandline.brokerProperties" $ | trim | nindent 4 }}
    {{- $shared | trim | nindent 4 }}
  {{- end }}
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
