{{/* Renders a map as properties. Helm reads a number in YAML as a float, and would print 8.64e+07. */}}
{{- define "strandline.render" -}}
{{- range $key, $value := . }}
{{- if and (kindIs "float64" $value) (eq $value (floor $value)) }}
{{- if ge $value 9007199254740992.0 }}{{ fail (printf "config: quote the value of %s, because Helm rounds large numbers" $key) }}{{ end }}
{{- $value = int64 $value }}
{{- end }}
{{ $key }}={{ toString $value | replace "\\" "\\\\" | replace "\n" "\\n" | replace "\r" "\\r" }}
{{- end }}
{{- end -}}

{{/* The properties that all nodes share. A change of them restarts every pod. */}}
{{- define "strandline.sharedProperties" -}}
{{- $name := include "strandline.name" . -}}
{{- $voters := list -}}
{{- range until (int .Values.controller.replicas) -}}
{{- $voters = printf "%d@%s-controller-%d.%s:9093" (add 1000 .) $name . (include "strandline.podDomain" $) | append $voters -}}
{{- end -}}
{{- $fixed := dict
  "strandline.cluster.id" (include "strandline.clusterId" .)
  "controller.quorum.voters" (join "," $voters)
  "controller.listener.names" "CONTROLLER"
  "listener.security.protocol.map" "CLIENT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT"
  "log.dirs" (include "strandline.logDirectory" .)
  "strandline.http.listener" "0.0.0.0:9644"
-}}
{{- $replicas := min 3 .Values.broker.replicas -}}
{{- $inSync := max 1 (sub $replicas 1) -}}
{{- $defaults := dict
  "auto.create.topics.enable" false
  "default.replication.factor" $replicas
  "min.insync.replicas" $inSync
  "num.partitions" 6
  "offsets.topic.replication.factor" $replicas
  "replica.selector.class" "org.apache.kafka.common.replica.RackAwareReplicaSelector"
  "share.coordinator.state.topic.min.isr" $inSync
  "share.coordinator.state.topic.replication.factor" $replicas
  "transaction.state.log.min.isr" $inSync
  "transaction.state.log.replication.factor" $replicas
-}}
{{- if .Values.store.url -}}
{{- $_ := set $fixed "remote.log.storage.system.enable" true -}}
{{- $_ := set $defaults "log.remote.storage.enable" true -}}
{{- /* A local retention above the total one is invalid. The finest unit that is set counts. */ -}}
{{- $retentionMs := -1 -}}
{{- range $unit := list (list "hours" 3600000) (list "minutes" 60000) (list "ms" 1) -}}
{{- $key := printf "log.retention.%s" (first $unit) -}}
{{- if hasKey $.Values.config $key }}{{ $retentionMs = mul (get $.Values.config $key) (last $unit) }}{{ end -}}
{{- end -}}
{{- if or (lt $retentionMs 0) (ge $retentionMs 86400000) }}{{ $_ := set $defaults "log.local.retention.ms" 86400000 }}{{ end -}}
{{- $_ := set $defaults "strandline.remote.restore.point.interval.ms" 60000 -}}
{{- end -}}
{{- if .Values.security.enabled -}}
{{- $_ := required "set security.existingSecret, or security.enabled=false" .Values.security.existingSecret -}}
{{- $login := "org.apache.kafka.common.security.plain.PlainLoginModule required user_admin=\"${file:/etc/secrets/security/admin-password}\"" -}}
{{- $_ := set $fixed "listener.security.protocol.map" "CLIENT:SASL_SSL,EXTERNAL:SASL_SSL,INTERNAL:SSL,CONTROLLER:SSL" -}}
{{- $_ := set $fixed "strandline.authority.secret" "${file:/etc/secrets/security/authority}" -}}
{{- $_ := set $fixed "strandline.http.security.protocol" "SASL_SSL" -}}
{{- $_ := set $fixed "authorizer.class.name" "org.apache.kafka.metadata.authorizer.StandardAuthorizer" -}}
{{- $_ := set $defaults "super.users" "User:admin;User:CN=broker" -}}
{{- $_ := set $defaults "sasl.enabled.mechanisms" "SCRAM-SHA-512,PLAIN" -}}
{{- $_ := set $defaults "strandline.http.readers" "User:metrics" -}}
{{- $_ := set $defaults "listener.name.http.plain.sasl.jaas.config" (printf "%s user_metrics=\"${file:/etc/secrets/security/metrics-password}\";" $login) -}}
{{- end -}}
{{- range $key, $value := .Values.config -}}
{{- if or (hasKey $fixed $key) (has $key (list "node.id" "broker.id" "process.roles" "listeners" "advertised.listeners" "inter.broker.listener.name")) -}}
{{- fail (printf "config: the chart sets %s" $key) -}}
{{- end -}}
{{- $_ := set $defaults $key $value -}}
{{- end -}}
{{- if and .Values.security.enabled (not (has "User:CN=broker" (get $defaults "super.users" | toString | nospace | splitList ";"))) -}}
{{- fail "config: super.users must keep User:CN=broker, the principal of the nodes; the default also has User:admin" -}}
{{- end -}}
{{- if and .Values.security.enabled (not (has "PLAIN" (get $defaults "sasl.enabled.mechanisms" | toString | nospace | splitList ","))) -}}
{{- fail "config: sasl.enabled.mechanisms must keep PLAIN, with which the users admin and metrics authenticate" -}}
{{- end -}}
{{- include "strandline.render" $defaults -}}
{{- include "strandline.render" $fixed -}}
{{- end -}}

{{/* The properties of the store, for brokers and a restore. Those of `config` take precedence. */}}
{{- define "strandline.storeProperties" -}}
{{- $all := dict -}}
{{- $store := .Values.store -}}
{{- if $store.url -}}
{{- range $key := list "url" "endpoint" "region" -}}
{{- with get $store $key }}{{ $_ := set $all (printf "strandline.remote.store.%s" $key) . }}{{ end -}}
{{- end -}}
{{- if $store.existingSecret -}}
{{- if hasPrefix "gs://" $store.url }}{{ fail "store.existingSecret: gs:// takes no access keys; use workload identity" }}{{ end -}}
{{- $_ := set $all "strandline.remote.store.access.key.id" "${file:/etc/secrets/store/access-key-id}" -}}
{{- $_ := set $all "strandline.remote.store.secret.access.key" "${file:/etc/secrets/store/secret-access-key}" -}}
{{- end -}}
{{- if .Values.security.enabled }}{{ $_ := set $all "strandline.remote.restore.point.key" "${file:/etc/secrets/security/authority}" }}{{ end -}}
{{- end -}}
{{- range $key, $_ := .Values.config }}{{ $_ := unset $all $key }}{{ end -}}
{{- include "strandline.render" $all -}}
{{- end -}}

{{/* The properties that all brokers share. Those of `config` take precedence. */}}
{{- define "strandline.brokerProperties" -}}
{{- $all := dict "process.roles" "broker" "inter.broker.listener.name" "INTERNAL" "listeners" "CLIENT://:9092,INTERNAL://:9094" -}}
{{- $login := "org.apache.kafka.common.security.plain.PlainLoginModule required user_admin=\"${file:/etc/secrets/security/admin-password}\";" -}}
{{- if .Values.security.enabled -}}
{{- $_ := set $all "listener.name.internal.ssl.client.auth" "required" -}}
{{- $_ := set $all "listener.name.client.plain.sasl.jaas.config" $login -}}
{{- end -}}
{{- if (.Values.registry).enabled }}{{ $_ := set $all "strandline.registry.listener" "0.0.0.0:8081" }}{{ end -}}
{{- if .Values.external.enabled -}}
{{- if not .Values.security.enabled }}{{ fail "external.enabled needs security.enabled" }}{{ end -}}
{{- $_ := set $all "listeners" "CLIENT://:9092,INTERNAL://:9094,EXTERNAL://:9095" -}}
{{- $_ := set $all "listener.name.external.plain.sasl.jaas.config" $login -}}
{{- if .Values.external.tlsSecret -}}
{{- $_ := set $all "listener.name.external.ssl.keystore.type" "PEM" -}}
{{- $_ := set $all "listener.name.external.ssl.keystore.key" "${file:/etc/secrets/tls/tls.key}" -}}
{{- $_ := set $all "listener.name.external.ssl.keystore.certificate.chain" "${file:/etc/secrets/tls/tls.crt}" -}}
{{- end -}}
{{- end -}}
{{- range $key, $_ := .Values.config }}{{ $_ := unset $all $key }}{{ end -}}
{{- include "strandline.render" $all -}}
{{- include "strandline.storeProperties" . -}}
{{- end -}}

{{/* The address that a broker advertises outside. Takes the root and the broker's number. */}}
{{- define "strandline.externalAddress" -}}
{{- $root := first . -}}
{{- $number := last . -}}
{{- $external := $root.Values.external -}}
{{- $isNodePort := eq $external.type "NodePort" -}}
{{- if gt (len $external.hosts) $number -}}
{{ index $external.hosts $number }}
{{- else if $external.domain -}}
{{ include "strandline.name" $root }}-broker-{{ $number }}.{{ $external.domain }}
{{- else if and $isNodePort (not $external.hosts) -}}
${env:HOST_IP}
{{- else -}}
{{ fail "set external.domain, or one of external.hosts for each broker" }}
{{- end -}}
:{{ ternary (add $external.firstNodePort $number) 9095 $isNodePort }}
{{- end -}}
