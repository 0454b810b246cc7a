{{- $name := include "strandline.name" . }}
{{- range $role := list "controller" "broker" }}
{{- $own := get $.Values $role }}
{{- $pod := include "strandline.pod" (list $ $role) }}
{{- include "strandline.guard" (list $ $role (sha256sum $pod)) }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-{{ $role }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "strandline.labels" $ | nindent 4 }}
  annotations:
    checksum/pod: {{ sha256sum $pod | quote }}
spec:
  serviceName: {{ $name }}-pods
  replicas: {{ $own.replicas }}
  # The first start of a quorum needs every voter. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels:
      {{- include "strandline.selector" $ | nindent 6 }}
      app.kubernetes.io/component: {{ $role }}
  template:
    {{- $pod | nindent 4 }}
  volumeClaimTemplates:
    # The API server adds the version and the kind, which Argo CD would report as a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $own.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote $own.storage.size }}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-{{ $role }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "strandline.labels" $ | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "strandline.selector" $ | nindent 6 }}
      app.kubernetes.io/component: {{ $role }}
{{- end }}
