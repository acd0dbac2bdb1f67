{{- if not .Values.defaultUser.existingSecret }}
{{- $user := .Values.defaultUser }}
{{- $data := dict "username" $user.username "password" ($user.password | default (randAlphaNum 32)) }}
{{- if $user.accessKey }}
{{- $_ := set $data "access-key-id" (printf "ISTH%s" (randAlphaNum 16 | upper)) }}
{{- $_ := set $data "secret-access-key" (randAlphaNum 40) }}
{{- end }}
---
{{ include "isthmus.keptSecret" (dict "root" . "name" (include "isthmus.defaultUserSecret" .) "data" $data) }}
{{- end }}

{{- if not .Values.cluster.existingTokenSecret }}
{{- $data := dict "token" (randAlphaNum 48) }}
---
{{ include "isthmus.keptSecret" (dict "root" . "name" (include "isthmus.tokenSecret" .) "data" $data) }}
{{- end }}

{{- if not .Values.cluster.existingTlsSecret }}
{{- /* The wildcard also covers nodes that are added later. The CA's key is not kept. */}}
{{- $ca := genCA "Isthmus cluster" 3650 }}
{{- $node := genSignedCert "Isthmus node" nil (list (printf "*.%s" (include "isthmus.domain" .))) 3650 $ca }}
{{- $data := dict "ca.crt" $ca.Cert "tls.crt" $node.Cert "tls.key" $node.Key }}
---
{{ include "isthmus.keptSecret" (dict "root" . "name" (include "isthmus.clusterTlsSecret" .) "data" $data) }}
{{- end }}

{{- with (.Values.definitions).json }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "isthmus.definitionsSecret" $ }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "isthmus.labels" $ | nindent 4 }}
data:
  definitions.json: {{ b64enc . | quote }}
{{- end }}
