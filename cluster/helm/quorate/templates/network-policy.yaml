{{- if (.Values.networkPolicy).enabled }}
{{- $own := dict "podSelector" (dict "matchLabels" (dict "app.kubernetes.io/instance" .Release.Name)) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "quorate.name" . }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/instance: {{ .Release.Name }}
    matchExpressions:
      - {key: quorate/part, operator: Exists}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 13334
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: {{ .Release.Name }}
              quorate/part: replica
    # An empty `from` would admit everything, so each has the pods of this release. Values that are reused from an
    # earlier release lack the defaults.
    - ports:
        {{- range list 13333 2379 13335 21124 (int (.Values.milvus).dataCoordPort) | compact | uniq }}
        - port: {{ . }}
        {{- end }}
      from: {{ append (dig "clients" (list (dict "podSelector" dict)) .Values.networkPolicy) $own | toJson }}
    - ports:
        - port: 9091
        - port: 13339
        - port: 21125
      from: {{ append (dig "metrics" (list (dict "namespaceSelector" dict)) .Values.networkPolicy) $own | toJson }}
{{- end }}
