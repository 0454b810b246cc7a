{{- /* Runs scripts/check.sh with the new image and settings, before anything changes. */}}
{{- define "strandline.checkMetadata" -}}
name: {{ include "strandline.name" . }}-check
namespace: {{ .Release.Namespace | quote }}
labels:
  {{- include "strandline.labels" . | nindent 2 }}
annotations:
  helm.sh/hook: pre-upgrade,pre-rollback
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
  # Argo CD also runs the hook at the first installation, so it must come after the service account.
  argocd.argoproj.io/hook: Sync
  argocd.argoproj.io/sync-wave: "-1"
{{- end }}
{{- $name := include "strandline.name" . }}
{{- $shrinks := false }}
{{- range include "strandline.livePods" . | fromJsonArray }}
{{- if ge (int .number) (int (get $.Values .role).replicas) }}{{ $shrinks = true }}{{ end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "strandline.checkMetadata" . | nindent 2 }}
    helm.sh/hook-weight: "-1"
data:
  {{- include "strandline.adminFile" . | nindent 2 }}
  {{- include "strandline.nodeFiles" (list . "controller" 1) | trim | nindent 2 }}
  {{- include "strandline.nodeFiles" (list . "broker" 1) | trim | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "strandline.checkMetadata" . | nindent 2 }}
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 280
  template:
    metadata:
      labels:
        {{- include "strandline.selector" . | nindent 8 }}
        app.kubernetes.io/component: check
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      restartPolicy: Never
      {{- /* A rule that keeps brokers apart could leave no node for this pod. */}}
      {{- with dig "affinity" "nodeAffinity" dict .Values.broker }}
      affinity: {{ dict "nodeAffinity" . | toJson }}
      {{- end }}
      {{- include "strandline.podSettings" (list . "broker" (printf "%s-check" $name)) | nindent 6 }}
        - {name: data, emptyDir: {}}
      containers:
        - name: check
          {{- /* A second broker's requests may not fit on any node. */}}
          {{- $container := include "strandline.containerSettings" (list . "broker") | fromYaml }}
          {{- $_ := set $container "resources" (dict "requests" (dict "cpu" "50m" "memory" "64Mi") "limits" (dig "limits" dict $container.resources)) }}
          {{- toYaml $container | nindent 10 }}
          terminationMessagePolicy: FallbackToLogsOnError
          command:
            - bash
            - -c
            - {{ .Files.Get "scripts/check.sh" | replace "$" "$$" | toJson }}
            - check.sh
            - {{ $name }}
            - {{ include "strandline.clusterId" . | quote }}
            - {{ quote .Values.broker.replicas }}
            - {{ quote .Values.controller.replicas }}
            - {{ include "strandline.http" . }}
            - {{ include "strandline.podDomain" . }}
            - {{ include "strandline.restoreName" . | quote }}
            {{- if $shrinks }}
            - shrinks
            {{- end }}
