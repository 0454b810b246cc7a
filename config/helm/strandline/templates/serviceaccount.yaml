{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "strandline.serviceAccount" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "strandline.labels" . | nindent 4 }}
  annotations: {{ merge (deepCopy .Values.serviceAccount.annotations) (dict "argocd.argoproj.io/sync-wave" "-2") | toJson }}
{{- end }}
