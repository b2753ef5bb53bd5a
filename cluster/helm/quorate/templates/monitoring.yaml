{{- $name := include "quorate.name" . -}}
{{- if ((.Values.monitoring).serviceMonitor).enabled }}
{{- $monitor := .Values.monitoring.serviceMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    {{- with $monitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/instance: {{ .Release.Name }}
    matchExpressions:
      - {key: quorate/part, operator: In, values: [replica, datanode]}
  endpoints:
    - port: metrics
      interval: {{ $monitor.interval | default "15s" }}
      # The labels that the alerts and the dashboard use.
      relabelings:
        - {action: replace, targetLabel: cluster, replacement: "{{ .Release.Namespace }}/{{ $name }}"}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
        - {action: replace, targetLabel: job, replacement: quorate}
        - action: replace
          targetLabel: job
          replacement: quorate-datanodes
          sourceLabels: [__meta_kubernetes_service_label_quorate_part]
          regex: datanode
{{- end }}
{{- if ((.Values.monitoring).prometheusRule).enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    {{- with .Values.monitoring.prometheusRule.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec: {{- .Files.Get "alerts.yml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
