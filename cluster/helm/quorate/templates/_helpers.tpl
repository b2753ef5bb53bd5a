{{- define "quorate.name" -}}
{{- .Release.Name | trunc 50 | trimSuffix "-" -}}
{{- end -}}

{{- define "quorate.image" -}}
{{- /* Helm reads a tag of digits as a number. */ -}}
{{- $tag := kindIs "string" .Values.image.tag | ternary .Values.image.tag (int64 .Values.image.tag) -}}
{{- printf "%s:%v" .Values.image.repository $tag -}}
{{- end -}}

{{/* Whether the image is of an earlier release, as `helm upgrade --reuse-values` leaves it; empty means no. */}}
{{- define "quorate.hasOldImage" -}}
{{- if regexMatch "^v?0\\.[12]\\." (toString .Values.image.tag) -}}true{{- end -}}
{{- end -}}

{{- define "quorate.labels" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{/* Client addresses of the first pods: (list ROOT COUNT). */}}
{{- define "quorate.firstEndpoints" -}}
{{- $name := include "quorate.name" (first .) -}}
{{- range $i := until (int (last .)) -}}
{{- if $i }},{{ end -}}
{{ $name }}-{{ $i }}.{{ $name }}-peers:13333
{{- end -}}
{{- end -}}

{{/* Client addresses of the replicas, one of which is enough to find the others. */}}
{{- define "quorate.endpoints" -}}
{{- include "quorate.firstEndpoints" (list . (max 1 (int .Values.replicas.count))) -}}
{{- end -}}

{{/* The desired members, for `quorate member apply`. */}}
{{- define "quorate.members" -}}
{{- $name := include "quorate.name" . -}}
{{- range $i := until (int .Values.replicas.count) -}}
{{- if $i }},{{ end -}}
{{ $name }}-{{ $i }}.{{ $name }}-peers:13334={{ $name }}-{{ $i }}.{{ $name }}-peers:13333
{{- end -}}
{{- end -}}

{{/* Names of the Service that routes to any replica. */}}
{{- define "quorate.serviceNames" -}}
{{- $name := include "quorate.name" . -}}
{{- $space := .Release.Namespace -}}
{{ $name }},{{ $name }}.{{ $space }},{{ $name }}.{{ $space }}.svc,{{ $name }}.{{ $space }}.svc.cluster.local
{{- end -}}

{{/* What follows a pod's name in its DNS name. It resolves in every namespace, whatever the cluster's domain is. */}}
{{- define "quorate.peersDomain" -}}
{{ include "quorate.name" . }}-peers.{{ .Release.Namespace }}.svc
{{- end -}}

{{/* The names that the replicas' certificates share. */}}
{{- define "quorate.certificateNames" -}}
{{- $domain := include "quorate.peersDomain" . -}}
localhost,{{ include "quorate.serviceNames" . }},*.{{ $domain }},*.{{ $domain }}.cluster.local
{{- end -}}

{{/* The object store; defaults to the directory on the volume. */}}
{{- define "quorate.objectStore" -}}
{{- $store := .Values.dataNodes.objectStore -}}
{{- if .Values.dataNodes.volume.enabled -}}
{{- default "/var/lib/quorate-objects" $store -}}
{{- else if and (not $store) (int .Values.dataNodes.count) -}}
{{- fail "no object store is configured. Set dataNodes.objectStore=s3://bucket/prefix (and s3.*), or dataNodes.volume.enabled=true for a volume that all pods mount, or dataNodes.count=0" -}}
{{- else -}}
{{- $store -}}
{{- end -}}
{{- end -}}

{{/* The label for which Azure gives a pod its workload identity. */}}
{{- define "quorate.storeLabels" -}}
{{- if and (.Values.azure).account (not (.Values.azure).secretName) -}}
azure.workload.identity/use: "true"
{{- end -}}
{{- end -}}

{{/* The connection settings of buckets. */}}
{{- define "quorate.storeEnv" -}}
{{- with (.Values.azure).account }}
- name: AZURE_STORAGE_ACCOUNT_NAME
  value: {{ . | quote }}
{{- end }}
{{- with (.Values.azure).endpoint }}
- name: AZURE_STORAGE_ENDPOINT
  value: {{ . | quote }}
{{- end }}
{{- with (.Values.azure).secretName }}
- name: AZURE_STORAGE_ACCOUNT_KEY
  valueFrom:
    secretKeyRef:
      name: {{ . }}
      key: accountKey
{{- end }}
{{- with .Values.s3 -}}
{{- if .endpoint }}
- name: QUORATE_S3_ENDPOINT
  value: {{ .endpoint | quote }}
{{- end }}
{{- if .region }}
- name: QUORATE_S3_REGION
  value: {{ .region | quote }}
{{- end }}
{{- if .allowHttp }}
- name: QUORATE_S3_ALLOW_HTTP
  value: "true"
{{- end }}
{{- if .secretName }}
- name: QUORATE_S3_ACCESS_KEY
  valueFrom:
    secretKeyRef:
      name: {{ .secretName }}
      key: accessKey
- name: QUORATE_S3_SECRET_KEY
  valueFrom:
    secretKeyRef:
      name: {{ .secretName }}
      key: secretKey
{{- end }}
{{- if .caSecretName }}
- name: AWS_CA_BUNDLE
  value: /etc/quorate/s3-ca/ca.crt
{{- end }}
{{- end }}
{{- end -}}

{{/* Whether the client port uses TLS; empty means no. Values reused from an earlier release lack the key. */}}
{{- define "quorate.clientTls" -}}
{{- if ne (toString .Values.tls.clients) "false" -}}true{{- end -}}
{{- end -}}

{{/* The settings for Milvus. Values reused from an earlier release lack these sections. */}}
{{- define "quorate.milvusEnv" -}}
{{- $port := int (.Values.milvus).dataCoordPort -}}
{{- $sidecar := default "" (.Values.milvus).sidecar | toString -}}
{{- $sidecarHosts := dict "node" (printf "%s-sidecar.%s" (include "quorate.name" .) .Release.Namespace) "pod" "127.0.0.1" -}}
{{- if and $sidecar (not (hasKey $sidecarHosts $sidecar)) }}
{{- fail "milvus.sidecar must be node, pod or empty" }}
{{- end }}
{{- if eq (toString (.Values.etcd).insecure) "true" }}
- name: QUORATE_ETCD_INSECURE
  value: "true"
{{- end }}
{{- if $port }}
- name: QUORATE_LISTEN_DATACOORD
  value: 0.0.0.0:{{ $port }}
{{- end }}
{{- with (.Values.milvus).rootPath }}
{{- if int $.Values.dataNodes.count }}
{{- fail "with milvus.rootPath, Milvus runs the data nodes. Set dataNodes.count=0" }}
{{- else if not (include "quorate.objectStore" $) }}
{{- fail "milvus.rootPath requires Milvus's object store. Set dataNodes.objectStore=s3://bucket/rootPath (and s3.*)" }}
{{- else if and (include "quorate.clientTls" $) (not $port) }}
{{- fail "Milvus 2.3.5 connects to its DataCoord without TLS. Set milvus.dataCoordPort=13335, or tls.clients=false" }}
{{- end }}
- name: QUORATE_MILVUS_ROOTPATH
  value: {{ . | quote }}
{{- with get $sidecarHosts $sidecar }}
- name: QUORATE_MILVUS_DATACOORDADDRESS
  value: {{ . }}:13335
{{- end }}
{{- end }}
{{- end -}}

{{/* Whether RBAC is enabled; empty means no. Secrets from earlier releases have no certificate for data nodes,
so it stays disabled for them. */}}
{{- define "quorate.access" -}}
{{- $known := lookup "v1" "Secret" .Release.Namespace .Values.tls.secretName -}}
{{- /* Values reused from an earlier release lack this section. */ -}}
{{- $chosen := toString (get (default (dict) .Values.access) "enabled") -}}
{{- if not (include "quorate.clientTls" .) -}}
{{- if eq $chosen "true" -}}
{{- fail "the chart assigns roles by certificate, so access.enabled=true requires tls.clients=true" -}}
{{- end -}}
{{- else if eq $chosen "true" -}}
true
{{- else if eq $chosen "" -}}
{{- if $known -}}
{{- if hasKey $known.data "datanode.pem" -}}true{{- end -}}
{{- else if .Values.tls.generate -}}
true
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The TLS variables of a client: (list ROOT NAME). */}}
{{- define "quorate.tlsEnv" -}}
{{- if include "quorate.clientTls" (first .) -}}
- name: QUORATE_TLS_CA
  value: /etc/quorate/certs/ca.pem
- name: QUORATE_TLS_CERT
  value: /etc/quorate/certs/{{ last . }}.pem
- name: QUORATE_TLS_KEY
  value: /etc/quorate/certs/{{ last . }}-key.pem
{{- end }}
{{- end -}}

{{/*
A volume with the CA certificate, the files of some holders, and those that a pod's values name, such as a revocation
list: (list ROOT VALUES HOLDERS).
*/}}
{{- define "quorate.certsVolume" -}}
{{- $root := first . -}}
{{- $files := list "ca.pem" -}}
{{- range regexFindAll "/etc/quorate/certs/[\\w.-]+" (toJson (index . 1)) -1 }}
{{- $files = append $files (base .) }}
{{- end }}
{{- range last . }}
{{- $files = concat $files (list (printf "%s.pem" .) (printf "%s-key.pem" .)) }}
{{- end -}}
- name: certs
  secret:
    secretName: {{ $root.Values.tls.secretName }}
    defaultMode: 0440
    # The secret need not have every item.
    optional: true
    items:
      {{- range uniq $files }}
      - {key: {{ . }}, path: {{ . }}}
      {{- end }}
{{- end -}}

{{/* Scheduling options of a kind of pod, given their values. */}}
{{- define "quorate.scheduling" -}}
{{- range $key := list "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $ $key }}
{{ dict $key . | toYaml }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The pod template of a Job that runs `quorate member apply`: (dict "root" ROOT "restart" POLICY "arguments" LIST). */}}
{{- define "quorate.applyPod" -}}
metadata:
  labels:
    app.kubernetes.io/instance: {{ .root.Release.Name }}
    quorate/part: init
  {{- with (.root.Values.jobs).podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  restartPolicy: {{ .restart }}
  {{- include "quorate.podSpec" .root | nindent 2 }}
  {{- with include "quorate.scheduling" .root.Values.replicas | trim }}
  {{- . | nindent 2 }}
  {{- end }}
  containers:
    - name: init
      image: {{ include "quorate.image" .root }}
      imagePullPolicy: {{ .root.Values.image.pullPolicy }}
      securityContext: {{- include "quorate.containerSecurity" .root | nindent 8 }}
      args: {{ concat (list "member" "apply") .arguments | toJson }}
      env:
        {{- if has "--members=$(MEMBERS)" .arguments }}
        # Helm does not delete the Job of a failed upgrade. If its container starts late, it gets the current list.
        - name: MEMBERS
          valueFrom:
            configMapKeyRef:
              name: {{ include "quorate.name" .root }}-endpoints
              key: members
        {{- end }}
        - name: QUORATE_ENDPOINTS
          value: {{ include "quorate.name" .root }}:13333
        {{- include "quorate.tlsEnv" (list .root "client") | nindent 8 }}
      resources:
        requests:
          cpu: 10m
          memory: 32Mi
      volumeMounts:
        - name: certs
          mountPath: /etc/quorate/certs
          readOnly: true
  volumes:
    {{- include "quorate.certsVolume" (list .root nil (list "client")) | nindent 4 }}
{{- end -}}

{{/* What all pods have in common. */}}
{{- define "quorate.podSpec" -}}
# The variables that Kubernetes injects for Services would be mistaken for settings.
enableServiceLinks: false
automountServiceAccountToken: false
{{- with .Values.serviceAccountName }}
serviceAccountName: {{ . }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- $own := .Values.podSecurityContext | default (dict "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001) }}
{{- /* OnRootMismatch avoids a recursive ownership change on every start. */}}
{{- $common := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
securityContext: {{- mergeOverwrite $common $own | toYaml | nindent 2 }}
{{- end -}}

{{- define "quorate.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities:
  drop: [ALL]
{{- end -}}

{{/* The commands that create the certificate secret manually. */}}
{{- define "quorate.certificateSteps" -}}
{{- $name := include "quorate.name" . -}}
  quorate certs --out certs --client client --client datanode --client writer \
    --hosts {{ range $i := until (int .Values.replicas.count) }}{{ if $i }},{{ end }}{{ $name }}-{{ $i }}.{{ $name }}-peers{{ end }} \
    --names '127.0.0.1,::1,{{ include "quorate.certificateNames" . }}'
  kubectl create secret generic {{ .Values.tls.secretName }} --namespace {{ .Release.Namespace }} \
    --from-file=ca.pem=certs/ca.pem \
    --from-file=client.pem=certs/client.pem --from-file=client-key.pem=certs/client-key.pem \
    --from-file=datanode.pem=certs/datanode.pem --from-file=datanode-key.pem=certs/datanode-key.pem
{{- range $i := until (int .Values.replicas.count) }} \
    --from-file={{ $name }}-{{ $i }}.pem=certs/{{ $name }}-{{ $i }}.{{ $name }}-peers.pem \
    --from-file={{ $name }}-{{ $i }}-key.pem=certs/{{ $name }}-{{ $i }}.{{ $name }}-peers-key.pem
{{- end }}
  kubectl create secret generic {{ .Values.tls.secretName }}-writer --namespace {{ .Release.Namespace }} \
    --from-file=ca.pem=certs/ca.pem --from-file=cert.pem=certs/writer.pem --from-file=key.pem=certs/writer-key.pem
{{- end -}}
