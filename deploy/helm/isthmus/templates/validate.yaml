{{- /* Checks that the schema cannot express. This file renders no object. */}}
{{- if eq (toString .Values.enabled) "false" }}
{{- fail (printf "enabled=false works only in a subchart: add `condition: %s.enabled` to the dependency" .Chart.Name) }}
{{- end }}

{{- $service := .Values.service }}
{{- if and $service.loadBalancerSourceRanges (ne $service.type "LoadBalancer") }}
{{- fail "service.loadBalancerSourceRanges needs service.type=LoadBalancer" }}
{{- end }}
{{- $open := include "isthmus.ports" . | fromYaml }}
{{- $used := dict }}
{{- range $listener, $port := $service.ports }}
{{- if not (hasKey $open $listener) }}
{{- fail (printf "service.ports.%s: the available listeners are %s. Others need tls.existingSecret or listeners.plaintext" $listener (keys $open | sortAlpha | join ", ")) }}
{{- end }}
{{- with get $used (toString $port) }}
{{- fail (printf "service.ports: %s and %s both use port %v" . $listener $port) }}
{{- end }}
{{- $_ := set $used (toString $port) $listener }}
{{- end }}

{{- with (.Values.definitions).json }}
{{- if $.Values.definitions.existingSecret }}
{{- fail "set either definitions.json or definitions.existingSecret" }}
{{- end }}
{{- with (fromJson .).Error }}
{{- fail (printf "definitions.json is not a JSON object: %s" .) }}
{{- end }}
{{- end }}

{{- if .Release.IsUpgrade }}
{{- $name := include "isthmus.name" . }}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}

{{- if not $installed }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- $release := dig "annotations" "meta.helm.sh/release-name" "" .metadata }}
{{- $chart := dig "labels" "helm.sh/chart" "" .metadata }}
{{- $app := dig "labels" "app.kubernetes.io/name" "" .metadata }}
{{- if and (eq $release $.Release.Name) (eq $app "isthmus") (regexMatch (printf "^%s-[0-9]+[.]" $.Chart.Name) $chart) }}
{{- fail (printf "renaming %s to %s would replace the cluster with an empty one: set fullnameOverride=%s" .metadata.name $name .metadata.name) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* While volumes are being expanded, the pods run without a StatefulSet. */}}
{{- $replicas := int .Values.replicas }}
{{- $isOrphaned := and (not $installed) (lookup "v1" "Pod" .Release.Namespace (printf "%s-%d" $name $replicas)) }}
{{- if or $isOrphaned (lt $replicas (int (dig "spec" "replicas" 0 $installed))) }}
{{- fail (printf "replicas=%d would stop voting members, and the cluster could lose its majority. Remove them one at a time first: see \"Updates and scaling\" in docs/guides/kubernetes.md" $replicas) }}
{{- end }}

{{- range dig "spec" "volumeClaimTemplates" list $installed }}
{{- $size := .spec.resources.requests.storage }}
{{- if ne (include "isthmus.bytes" $size) (include "isthmus.bytes" $.Values.persistence.size) }}
{{- fail (printf "persistence.size: Kubernetes cannot change the installed size (%s) in a StatefulSet. Expand the claims, run `kubectl delete statefulset %s --cascade=orphan`, and upgrade again: see \"Expanding volumes\" in docs/guides/kubernetes.md" $size $name) }}
{{- end }}
{{- end }}
{{- end }}
