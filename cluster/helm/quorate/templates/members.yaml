{{- if int .Values.replicas.count -}}
{{- $name := include "quorate.name" . -}}
{{- $service := printf "%s:13333" $name -}}
# Forms the cluster, or adds the members that it lacks. Not a hook: with `helm install --wait` a hook would wait for
# replicas that wait for it. Jobs are immutable, so each revision has its own. The Service has no endpoints until a
# cluster exists, hence --skip-if-down.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-init-{{ .Release.Revision }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  ttlSecondsAfterFinished: 600
  backoffLimit: 10
  activeDeadlineSeconds: 3600
  template: {{- include "quorate.applyPod" (dict "root" . "endpoints" $service "options" (list "--wait-timeout" "1h" "--skip-if-down")) | nindent 4 }}
---
{{- /*
An upgrade that is known to delete no pod has no hook, so that it can repair a cluster that is down. If it is unknown
(a rollback, or no access to the cluster), the hook passes while the cluster is down.
*/}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $before := int ($running.spec).replicas }}
{{- $shrinks := gt $before (int .Values.replicas.count) }}
{{- $options := list "--remove-only" "--wait-timeout" "4m" }}
{{- $pod := dict "root" . "endpoints" $service "options" (append $options "--skip-if-down") }}
{{- if $shrinks }}
{{- $pod = dict "root" . "endpoints" (include "quorate.firstEndpoints" (list . $before)) "options" $options }}
{{- end }}
# Removes members before their pods are deleted.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-scale-down
  labels: {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: {{ if or $shrinks (not $running) }}pre-upgrade,{{ end }}pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 3
  # Less than Helm's default timeout, so that no member is removed after a failed upgrade.
  activeDeadlineSeconds: 270
  template: {{- include "quorate.applyPod" $pod | nindent 4 }}
{{- end }}
