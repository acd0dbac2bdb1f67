apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "isthmus.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "isthmus.labels" . | nindent 4 }}
data:
  isthmus.toml: {{ .Values.config | toJson }}
