{{- $name := include "strandline.name" . }}
# Gives each pod its name. Nodes must reach each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-pods
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "strandline.labels" . | nindent 4 }}
    app.kubernetes.io/component: pods
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "strandline.selector" . | nindent 4 }}
  ports:
    - {name: http, port: 9644, targetPort: http}
{{- if .Values.external.enabled }}
{{- $external := .Values.external }}
{{- range $number := until (int .Values.broker.replicas) }}
{{- $pod := printf "%s-broker-%d" $name $number }}
{{- $annotations := deepCopy $external.annotations }}
{{- with $external.domain }}{{ $_ := set $annotations "external-dns.alpha.kubernetes.io/hostname" (printf "%s.%s" $pod .) }}{{ end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "strandline.labels" $ | nindent 4 }}
  annotations: {{ toJson $annotations }}
spec:
  type: {{ $external.type }}
  # A broker that is catching up in one partition still leads others.
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - name: external
      port: 9095
      targetPort: external
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add $external.firstNodePort $number }}
      {{- end }}
{{- end }}
{{- end }}
