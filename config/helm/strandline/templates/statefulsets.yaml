{{- $name := include "strandline.name" . }}
{{- $scheme := ternary "HTTPS" "HTTP" .Values.security.enabled }}
{{- if regexMatch "[:@][^/]*$" .Values.image.repository }}{{ fail "image.repository has a tag; put it into image.tag" }}{{ end }}
{{- range $key := list "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" }}
{{- if hasKey $.Values.podLabels $key }}{{ fail (printf "podLabels: the chart sets %s" $key) }}{{ end }}
{{- end }}
{{- range $role := list "controller" "broker" }}
{{- $own := get $.Values $role }}
{{- $isBroker := eq $role "broker" }}
{{- $secrets := dict }}
{{- $restartsOn := include "strandline.sharedProperties" $ }}
{{- if $.Values.security.enabled }}{{ $_ := set $secrets "security" $.Values.security.existingSecret }}{{ end }}
{{- if $isBroker }}
{{- with $.Values.store.existingSecret }}{{ $_ := set $secrets "store" . }}{{ end }}
{{- $restartsOn = print $restartsOn (include "strandline.brokerProperties" $) }}
{{- if $.Values.external.enabled }}
{{- with $.Values.external.tlsSecret }}{{ $_ := set $secrets "tls" . }}{{ end }}
{{- $restartsOn = print $restartsOn (pick $.Values.external "type" "domain" "hosts" "firstNodePort" | toJson) }}
{{- end }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-{{ $role }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "strandline.labels" $ | nindent 4 }}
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
    metadata:
      labels:
        {{- include "strandline.selector" $ | nindent 8 }}
        app.kubernetes.io/component: {{ $role }}
        {{- with $.Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations:
        checksum/config: {{ sha256sum $restartsOn | quote }}
        {{- with $.Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      serviceAccountName: {{ include "strandline.serviceAccount" $ | quote }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 120
      imagePullSecrets: {{ toJson $.Values.image.pullSecrets }}
      nodeSelector: {{ toJson $own.nodeSelector }}
      tolerations: {{ toJson $own.tolerations }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        {{- range $key, $rule := dict "topology.kubernetes.io/zone" $.Values.spread.zones "kubernetes.io/hostname" $.Values.spread.nodes }}
        - topologyKey: {{ $key }}
          maxSkew: 1
          whenUnsatisfiable: {{ $rule }}
          labelSelector:
            matchLabels:
              {{- include "strandline.selector" $ | nindent 14 }}
              app.kubernetes.io/component: {{ $role }}
        {{- end }}
      containers:
        - name: strandline
          image: {{ printf "%s:%s" $.Values.image.repository ($.Values.image.tag | default $.Chart.AppVersion) | quote }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          args: [server, "/etc/strandline/$(POD_NAME).properties"]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- if $isBroker }}
            - name: HOST_IP
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
            {{- if not (hasKey $.Values.config "broker.rack") }}
            # Kubernetes copies this label from the node since 1.35. Without it, the broker has no rack.
            - name: KAFKA_BROKER_RACK
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            {{- end }}
            {{- end }}
            {{- with $.Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - {name: http, containerPort: 9644}
            {{- if $isBroker }}
            - {name: client, containerPort: 9092}
            - {name: internal, containerPort: 9094}
            {{- if $.Values.external.enabled }}
            - {name: external, containerPort: 9095}
            {{- end }}
            {{- else }}
            - {name: controller, containerPort: 9093}
            {{- end }}
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            timeoutSeconds: 5
            failureThreshold: 6
          # Rollouts and the disruption budget wait until the broker's replicas are in sync again.
          readinessProbe:
            httpGet: {path: "/readyz?in_sync=true", port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 5
          resources: {{ toJson $own.resources }}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/strandline}
            - {name: config, mountPath: /etc/strandline, readOnly: true}
            {{- range $volume, $_ := $secrets }}
            - {name: {{ $volume }}, mountPath: /etc/secrets/{{ $volume }}, readOnly: true}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        {{- range $volume, $secret := $secrets }}
        - name: {{ $volume }}
          secret: {secretName: {{ quote $secret }}, defaultMode: 288}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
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
