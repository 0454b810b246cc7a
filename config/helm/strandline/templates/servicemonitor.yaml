{{- if .Values.serviceMonitor.enabled }}
{{- $secret := quote .Values.security.existingSecret }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "strandline.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "strandline.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  # The job is then "strandline", as the alert rules and dashboards expect.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "strandline.selector" . | nindent 6 }}
      app.kubernetes.io/component: pods
  endpoints:
    - port: http
      path: /metrics
      interval: {{ .Values.serviceMonitor.interval }}
      # A certificate has the pod's name, not its address.
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: __address__
          replacement: "${1}.{{ include "strandline.podDomain" . }}:9644"
        {{- if .Values.serviceMonitor.strimziLabels }}
        - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: kubernetes_pod_name}
        - {targetLabel: strimzi_io_cluster, replacement: {{ include "strandline.name" . | quote }}}
        - {targetLabel: strimzi_io_name, replacement: "{{ include "strandline.name" . }}-kafka"}
        - {targetLabel: container, replacement: kafka}
        {{- end }}
      {{- if .Values.security.enabled }}
      scheme: https
      tlsConfig:
        ca:
          secret: {name: {{ $secret }}, key: ca.crt}
      basicAuth:
        username: {name: {{ $secret }}, key: metrics-user}
        password: {name: {{ $secret }}, key: metrics-password}
      {{- end }}
{{- end }}
