{{/* The parts that nodes and the check before an upgrade share. Each takes the root and a role in a list. */}}

{{/* The Secrets by the names of their volumes, as JSON. A controller reads the store only to restore. */}}
{{- define "strandline.secrets" -}}
{{- $values := (first .).Values -}}
{{- $isBroker := eq (index . 1) "broker" -}}
{{- $secrets := dict -}}
{{- if $values.security.enabled }}{{ $_ := set $secrets "security" $values.security.existingSecret }}{{ end -}}
{{- if or $isBroker (include "strandline.restoreName" (first .)) -}}
{{- with $values.store.existingSecret }}{{ $_ := set $secrets "store" . }}{{ end -}}
{{- end -}}
{{- if and $isBroker $values.external.enabled -}}
{{- with $values.external.tlsSecret }}{{ $_ := set $secrets "tls" . }}{{ end -}}
{{- end -}}
{{- toJson $secrets -}}
{{- end -}}

{{/* Takes the root and the name of a value. The defaults are not in values.yaml, because `helm upgrade --reuse-values` would lack them. */}}
{{- define "strandline.securityContext" -}}
{{- $defaults := dict
  "podSecurityContext" (dict "runAsNonRoot" true "runAsUser" 1000 "runAsGroup" 1000 "fsGroup" 1000
    "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault"))
  "containerSecurityContext" (dict "readOnlyRootFilesystem" true "allowPrivilegeEscalation" false "capabilities" (dict "drop" (list "ALL")))
-}}
{{- $context := get $defaults (last .) -}}
{{- range $key, $value := get (first .).Values (last .) | default dict -}}
{{- if or (kindIs "invalid" $value) (eq (toString $value) "auto") }}{{ $_ := unset $context $key }}
{{- else if and (eq $key "capabilities") (not (hasKey $value "drop")) }}{{ $_ := set $context $key (merge (dict "drop" (list "ALL")) $value) }}
{{- else }}{{ $_ := set $context $key $value }}{{ end -}}
{{- end -}}
{{- toJson $context -}}
{{- end -}}

{{/* Also takes the name of the ConfigMap. Ends with the list of volumes. */}}
{{- define "strandline.podSettings" -}}
{{- $root := first . -}}
{{- $own := get $root.Values (index . 1) -}}
serviceAccountName: {{ include "strandline.serviceAccount" $root | quote }}
automountServiceAccountToken: false
enableServiceLinks: false
imagePullSecrets: {{ toJson $root.Values.image.pullSecrets }}
nodeSelector: {{ toJson $own.nodeSelector }}
tolerations: {{ toJson $own.tolerations }}
{{- with $own.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
securityContext: {{ include "strandline.securityContext" (list $root "podSecurityContext") }}
volumes:
  {{- range $root.Values.extraVolumes }}
  {{- if has .name (list "config" "data" "security" "store" "tls") }}{{ fail (printf "extraVolumes: the chart uses the name %s" .name) }}{{ end }}
  - {{ toJson . }}
  {{- end }}
  - name: config
    configMap: {name: {{ index . 2 }}}
  {{- range $volume, $secret := include "strandline.secrets" . | fromJson }}
  - name: {{ $volume }}
    secret: {secretName: {{ quote $secret }}, defaultMode: 288}
  {{- end }}
{{- end -}}

{{- define "strandline.containerSettings" -}}
{{- $root := first . -}}
{{- $image := $root.Values.image -}}
{{- if regexMatch "[:@][^/]*$" $image.repository }}{{ fail "image.repository has a tag; put it into image.tag" }}{{ end -}}
image: {{ printf "%s:%s" $image.repository ($image.tag | default $root.Chart.AppVersion) | quote }}
imagePullPolicy: {{ $image.pullPolicy }}
env:
  - name: POD_NAME
    valueFrom: {fieldRef: {fieldPath: metadata.name}}
  {{- if eq (index . 1) "broker" }}
  - name: HOST_IP
    valueFrom: {fieldRef: {fieldPath: status.hostIP}}
  {{- if not (hasKey $root.Values.config "broker.rack") }}
  # Kubernetes copies this label from the node since 1.35. Without it, the broker has no rack.
  - name: KAFKA_BROKER_RACK
    valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
  {{- end }}
  {{- end }}
  {{- with $root.Values.extraEnv }}{{ toYaml . | nindent 2 }}{{ end }}
resources: {{ toJson (get $root.Values (index . 1)).resources }}
securityContext: {{ include "strandline.securityContext" (list $root "containerSecurityContext") }}
volumeMounts:
  - {name: data, mountPath: /var/lib/strandline}
  - {name: config, mountPath: /etc/strandline, readOnly: true}
  {{- range $volume, $_ := include "strandline.secrets" . | fromJson }}
  - {name: {{ $volume }}, mountPath: /etc/secrets/{{ $volume }}, readOnly: true}
  {{- end }}
  {{- range $root.Values.extraVolumeMounts }}
  - {{ toJson . }}
  {{- end }}
{{- end -}}

{{/* With DoNotSchedule, no two pods of a role share a node until so many nodes have one. */}}
{{- define "strandline.leastNodes" -}}
{{- $replicas := (get (first .).Values (index . 1)).replicas | int -}}
{{- ternary $replicas (min 3 $replicas) (eq (index . 1) "controller") -}}
{{- end -}}

{{/* The pod template of a StatefulSet. */}}
{{- define "strandline.pod" -}}
{{- $root := first . -}}
{{- $values := $root.Values -}}
{{- $role := index . 1 -}}
{{- $isBroker := eq $role "broker" -}}
{{- $scheme := ternary "HTTPS" "HTTP" $values.security.enabled -}}
{{- $waitSeconds := dig "rollout" "waitSeconds" 3600 $values.AsMap | int -}}
{{- $restore := include "strandline.restoreName" $root -}}
{{- range $key := list "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" -}}
{{- if hasKey $values.podLabels $key }}{{ fail (printf "podLabels: the chart sets %s" $key) }}{{ end -}}
{{- end -}}
metadata:
  labels:
    {{- include "strandline.selector" $root | nindent 4 }}
    app.kubernetes.io/component: {{ $role }}
    {{- with $values.podLabels }}{{ toYaml . | nindent 4 }}{{ end }}
  annotations:
    strandline/restore: {{ quote $restore }}
    {{- with $values.podAnnotations }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- include "strandline.podSettings" (append . (include "strandline.configMap" .)) | nindent 2 }}
  {{- with (get $values $role).affinity }}
  affinity: {{ toJson . }}
  {{- end }}
  terminationGracePeriodSeconds: {{ add $waitSeconds 180 }}
  topologySpreadConstraints:
    {{- range $key, $rule := dict "topology.kubernetes.io/zone" $values.spread.zones "kubernetes.io/hostname" $values.spread.nodes }}
    - topologyKey: {{ $key }}
      maxSkew: 1
      whenUnsatisfiable: {{ $rule }}
      # An empty node that this pod cannot use would keep it off all others.
      nodeTaintsPolicy: Honor
      {{- /* Without minDomains, the skew counts only the domains that exist. */}}
      {{- if and (eq $rule "DoNotSchedule") (eq $key "kubernetes.io/hostname") }}
      minDomains: {{ include "strandline.leastNodes" $ }}
      {{- else if and (eq $rule "DoNotSchedule") (not $isBroker) }}
      minDomains: {{ min 3 $values.controller.replicas }}
      {{- end }}
      labelSelector:
        matchLabels:
          {{- include "strandline.selector" $root | nindent 10 }}
          app.kubernetes.io/component: {{ $role }}
    {{- end }}
  {{- if $restore }}
  {{- $_ := required "restore.name needs store.url" $values.store.url }}
  initContainers:
    - name: restore
      {{- include "strandline.containerSettings" . | nindent 6 }}
      command:
        - bash
        - -c
        - {{ $root.Files.Get "scripts/restore.sh" | replace "$" "$$" | toJson }}
        - restore.sh
        - {{ include "strandline.logDirectory" $root }}
        - {{ include "strandline.name" $root }}-controller
        - {{ include "strandline.podDomain" $root }}
        - {{ quote $values.controller.replicas }}
        {{- if not $isBroker }}
        {{- range dig "restore" "arguments" list $values.AsMap }}
        - {{ toString . | replace "$" "$$" | toJson }}
        {{- end }}
        {{- end }}
  {{- end }}
  containers:
    - name: strandline
      {{- include "strandline.containerSettings" . | nindent 6 }}
      args: [server, "/etc/strandline/$(POD_NAME).properties"]
      ports:
        - {name: http, containerPort: 9644}
        {{- if $isBroker }}
        - {name: client, containerPort: 9092}
        - {name: internal, containerPort: 9094}
        {{- if ($values.registry).enabled }}
        - {name: registry, containerPort: 8081}
        {{- end }}
        {{- if $values.external.enabled }}
        - {name: external, containerPort: 9095}
        {{- end }}
        {{- else }}
        - {name: controller, containerPort: 9093}
        {{- end }}
      # A deleted pod serves on until the cluster can do without it.
      lifecycle:
        preStop:
          exec:
            command:
              - sh
              - -c
              - {{ $root.Files.Get "scripts/pre-stop.sh" | toJson }}
              - pre-stop.sh
              - {{ $role }}
              - {{ $waitSeconds }}s
              - {{ include "strandline.http" $root }}
              - {{ lower $scheme }}://{{ include "strandline.name" $root }}-{{ $role }}
              - {{ include "strandline.podDomain" $root }}
      livenessProbe:
        httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
        timeoutSeconds: 5
        failureThreshold: 6
        terminationGracePeriodSeconds: 120
      # Rollouts and the disruption budget wait until the broker's replicas are in sync again.
      readinessProbe:
        httpGet: {path: "/readyz?in_sync=true", port: http, scheme: {{ $scheme }}}
        periodSeconds: 2
        timeoutSeconds: 5
{{- end -}}
