{{- if int .Values.replicas.count -}}
{{- $name := include "quorate.name" . -}}
{{- $isCurrent := not (include "quorate.hasOldImage" .) -}}
{{- /* The Service has no endpoints until a cluster exists, hence --skip-if-down. */ -}}
{{- $arguments := list "--members=$(MEMBERS)" "--wait-timeout=1h" (and $isCurrent "--skip-if-down") | compact -}}
{{- $pod := include "quorate.applyPod" (dict "root" . "restart" "OnFailure" "arguments" $arguments) -}}
# Forms the cluster, or adds the members that it lacks. Not a Helm hook: with `helm install --wait` a hook would wait
# for replicas that wait for it. Jobs are immutable and run once, so the name changes with the Job and the replicas.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-init-{{ print $pod (include (print .Template.BasePath "/replicas.yaml") .) | sha256sum | trunc 7 }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    argocd.argoproj.io/hook: Sync
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation,HookSucceeded
spec:
  backoffLimit: 10
  activeDeadlineSeconds: 3600
  template: {{- $pod | nindent 4 }}
---
{{- $members := printf "--members=%s" (include "quorate.members" .) }}
{{- $arguments = list $members "--remove-only" "--skip-if-down" "--wait-timeout=4m" (and $isCurrent "--before-restart") | compact }}
# Rejects a rolling update that would cost the quorum, and removes members before their pods are deleted. It passes
# while the cluster is down, so that an upgrade can repair it.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-pre-upgrade
  labels: {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
    argocd.argoproj.io/hook: PreSync
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation,HookSucceeded
spec:
  # The pod of a rejection stays, with the reason in its log.
  backoffLimit: 0
  # Less than Helm's default timeout, so that no member is removed after a failed upgrade.
  activeDeadlineSeconds: 270
  template: {{- include "quorate.applyPod" (dict "root" . "restart" "Never" "arguments" $arguments) | nindent 4 }}
{{- end }}
