{{/* Refusals that need the live objects. Without a cluster, as in `helm template`, there are none. */}}

{{/* The pods of both StatefulSets, as JSON. */}}
{{- define "strandline.livePods" -}}
{{- $found := list -}}
{{- $pattern := printf "^%s-(broker|controller)-[0-9]+$" (include "strandline.name" .) -}}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items -}}
{{- if and (regexMatch $pattern .metadata.name) (eq (dig "metadata" "labels" "app.kubernetes.io/instance" "" .) $.Release.Name) -}}
{{- $pod := dict
  "name" .metadata.name
  "role" (get .metadata.labels "app.kubernetes.io/component")
  "number" (splitList "-" .metadata.name | last | int)
  "node" .spec.nodeName
  "restore" (dig "metadata" "annotations" "strandline/restore" "" .)
  "isReady" false
-}}
{{- range .status.conditions }}{{ if eq .type "Ready" }}{{ $_ := set $pod "isReady" (eq .status "True") }}{{ end }}{{ end -}}
{{- range .spec.volumes }}{{ if eq .name "config" }}{{ $_ := set $pod "configMap" .configMap.name }}{{ end }}{{ end -}}
{{- $found = append $found $pod -}}
{{- end -}}
{{- end -}}
{{- toJson $found -}}
{{- end -}}

{{- define "strandline.bytes" -}}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "Pi" 1125899906842624 -}}
{{- mul (regexFind "^[0-9]+" .) (regexFind "[A-Za-z]*$" . | get $units) -}}
{{- end -}}

{{/* Fails if the change of a StatefulSet would harm the cluster. Takes the root, the role and the checksum of the new pod template. */}}
{{- define "strandline.guard" -}}
{{- $root := index . 0 -}}
{{- $role := index . 1 -}}
{{- $own := get $root.Values $role -}}
{{- $set := printf "%s-%s" (include "strandline.name" $root) $role -}}
{{- $live := lookup "apps/v1" "StatefulSet" $root.Release.Namespace $set -}}
{{- $pods := list -}}
{{- range include "strandline.livePods" $root | fromJsonArray -}}
{{- if ne .restore (include "strandline.restoreName" $root) -}}
{{- fail (printf "restore.name: pod %s runs with %q. Keep that value. For a restore, uninstall the release, wait until its pods are gone, and install it with a new name" .name .restore) -}}
{{- end -}}
{{- if and (eq .role "controller") (ge (int .number) (int $root.Values.controller.replicas)) (not (dig "rollout" "force" false $root.Values.AsMap)) -}}
{{- fail (printf "controller.replicas cannot be lowered while %s may be a voter. Remove its vote, and set rollout.force=true" .name) -}}
{{- end -}}
{{- if and (eq .role $role) (lt (int .number) (int $own.replicas)) }}{{ $pods = append $pods . }}{{ end -}}
{{- end -}}

{{- range dig "spec" "volumeClaimTemplates" list $live -}}
{{- $size := .spec.resources.requests.storage -}}
{{- if ne (include "strandline.bytes" $size) (include "strandline.bytes" $own.storage.size) -}}
{{- fail (printf "%s.storage.size: StatefulSet %s has %s, which cannot change in place. See \"Larger volumes\" in the chart's README" $role $set $size) -}}
{{- end -}}
{{- if ne (.spec.storageClassName | default "") $own.storage.className -}}
{{- fail (printf "%s.storage.className cannot change: StatefulSet %s has %q" $role $set (.spec.storageClassName | default "")) -}}
{{- end -}}
{{- end -}}

{{- $restarts := ne (dig "metadata" "annotations" "checksum/pod" "" $live) (index . 2) -}}
{{- if and $restarts (not (dig "rollout" "force" false $root.Values.AsMap)) -}}
{{- /* A rollout begins at the highest number, and does not look at the pods below. */ -}}
{{- range $down := $pods -}}
{{- range $up := $pods -}}
{{- if and (not $down.isReady) $up.isReady (gt $up.number $down.number) -}}
{{- fail (printf "pod %s is not ready, and this upgrade would stop %s too. Repair the pod first. If only the upgrade repairs it, set rollout.force=true, and then delete the pod" $down.name $up.name) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- with first $pods -}}
{{- $old := dig "data" (printf "%s.properties" .name) "" (lookup "v1" "ConfigMap" $root.Release.Namespace .configMap) -}}
{{- $new := include "strandline.nodeProperties" (list $root $role (int .number)) -}}
{{- range $value, $key := dict "security.enabled" "listener.security.protocol.map" "store.url" "strandline.remote.store.url" -}}
{{- $line := printf "(?m)^%s=.*$" (regexQuoteMeta $key) -}}
{{- if and (regexFind $line $old) (ne (regexFind $line $old) (regexFind $line $new)) -}}
{{- fail (printf "%s: the pods run with %s, and a pod with another value could not join them. rollout.force=true changes it anyway" $value (regexFind $line $old)) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $nodes := list -}}
{{- range $pods }}{{ $nodes = append $nodes (.node | default .name) }}{{ end -}}
{{- $needed := min (len $pods) (include "strandline.leastNodes" (list $root $role)) -}}
{{- if and (eq $root.Values.spread.nodes "DoNotSchedule") (lt (len (uniq $nodes)) $needed) -}}
{{- fail (printf "spread.nodes: the pods of %s run on fewer than %d nodes, and one would stay pending. Set spread.nodes=ScheduleAnyway, or add nodes and set rollout.force=true" $set $needed) -}}
{{- end -}}
{{- end -}}
{{- end -}}
