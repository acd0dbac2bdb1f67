{{/* Short enough for the suffixes of pod names and of the StatefulSet's revision label. */}}
{{- define "isthmus.name" -}}
{{- $chart := .Values.nameOverride | default "isthmus" -}}
{{- $name := ternary .Release.Name (printf "%s-%s" .Release.Name $chart) (contains $chart .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | replace "." "-" | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{/* The release, or an overridden name: two subcharts of one release must not select each other's pods. */}}
{{- define "isthmus.instance" -}}
{{- $name := include "isthmus.name" . -}}
{{- ternary .Release.Name $name (eq $name (include "isthmus.name" (dict "Release" .Release "Values" dict))) -}}
{{- end -}}

{{- define "isthmus.serviceAccount" -}}
{{- .Values.serviceAccount.name | default (ternary (include "isthmus.name" .) "default" .Values.serviceAccount.create) | quote -}}
{{- end -}}

{{- define "isthmus.selector" -}}
app.kubernetes.io/name: isthmus
app.kubernetes.io/instance: {{ include "isthmus.instance" . | quote }}
{{- end -}}

{{- define "isthmus.labels" -}}
{{ include "isthmus.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version }}
{{- end -}}

{{- define "isthmus.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end -}}

{{/* The DNS domain of the pods. */}}
{{- define "isthmus.domain" -}}
{{ include "isthmus.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.cluster.domain }}
{{- end -}}

{{/* cluster.nodes. A node's number is its pod's ordinal plus one, because 0 means no cluster. */}}
{{- define "isthmus.nodes" -}}
{{- range $ordinal := until (int .Values.replicas) -}}
{{- if $ordinal }},{{ end -}}
{{ add1 $ordinal }}@{{ include "isthmus.name" $ }}-{{ $ordinal }}.{{ include "isthmus.domain" $ }}:7001
{{- end -}}
{{- end -}}

{{/* The ports for clients, by listener. */}}
{{- define "isthmus.ports" -}}
{{- if .Values.listeners.plaintext }}
amqp: 5672
mqtt: 1883
stomp: 61613
stream: 5552
any: 61616
aws: 4566
http: 15672
{{- else if not .Values.tls.existingSecret }}
{{- fail "listeners.plaintext=false needs tls.existingSecret, or clients cannot connect" }}
{{- end }}
{{- if .Values.tls.existingSecret }}
amqps: 5671
mqtts: 8883
stomps: 61614
streams: 5551
anys: 61617
awss: 4567
https: 15671
{{- end }}
{{- end -}}

{{/* The Service that has all ports. */}}
{{- define "isthmus.internalService" -}}
{{ include "isthmus.name" . }}{{ if .Values.service.ports }}-internal{{ end }}
{{- end -}}

{{- define "isthmus.servicePorts" -}}
{{- range $listener, $port := . }}
- name: {{ $listener }}
  port: {{ $port }}
  targetPort: {{ $listener }}
{{- end }}
{{- end -}}

{{/* Empty without definitions. With --reuse-values, an earlier release lacks the whole table. */}}
{{- define "isthmus.definitionsSecret" -}}
{{- if (.Values.definitions).json -}}
{{ include "isthmus.name" . }}-definitions
{{- else -}}
{{ (.Values.definitions).existingSecret | default "" }}
{{- end -}}
{{- end -}}

{{/* A quantity in bytes, because the API server rewrites 1.5Gi as 1536Mi. */}}
{{- define "isthmus.bytes" -}}
{{- $units := dict "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 -}}
{{- $unit := regexFind "[A-Za-z]*$" . -}}
{{- mulf (trimSuffix $unit .) (get $units $unit | default 1) | ceil | int64 -}}
{{- end -}}

{{- define "isthmus.defaultUserSecret" -}}
{{ .Values.defaultUser.existingSecret | default (printf "%s-default-user" (include "isthmus.name" .)) }}
{{- end -}}

{{- define "isthmus.tokenSecret" -}}
{{ .Values.cluster.existingTokenSecret | default (printf "%s-cluster-token" (include "isthmus.name" .)) }}
{{- end -}}

{{- define "isthmus.clusterTlsSecret" -}}
{{ .Values.cluster.existingTlsSecret | default (printf "%s-cluster-tls" (include "isthmus.name" .)) }}
{{- end -}}

{{/*
A Secret whose installed values take precedence over `data`, so that an upgrade changes none. It
outlives the release, as the volumes do: their data is useless without it.
*/}}
{{- define "isthmus.keptSecret" -}}
{{- $installed := (lookup "v1" "Secret" .root.Release.Namespace .name).data | default dict -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ .name }}
  namespace: {{ .root.Release.Namespace | quote }}
  labels: {{- include "isthmus.labels" .root | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
data:
  {{- range $key, $value := .data }}
  {{ $key }}: {{ get $installed $key | default (b64enc $value) | quote }}
  {{- end }}
{{- end -}}
