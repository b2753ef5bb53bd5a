{{- $name := include "quorate.name" . -}}
{{- $secret := .Values.tls.secretName -}}
{{- $known := lookup "v1" "Secret" .Release.Namespace $secret -}}
{{- range $i := until (int .Values.replicas.count) }}
{{- if $known | empty | ternary (and $.Values.tls.generate (ge $i 9)) (not (hasKey ($known.data | default dict) (printf "%s-%d.pem" $name $i))) }}
{{- fail (printf "the secret %s has no certificate for the pod %s-%d. Add one, or lower replicas.count; a generated secret covers nine replicas" $secret $name $i) }}
{{- end }}
{{- end }}
{{- if .Values.tls.generate }}
{{- $hosts := concat (list "peer.quorate") (splitList "," (include "quorate.certificateNames" .)) }}
{{- /* Replicas that are added later have a certificate, too. */}}
{{- $pods := list }}
{{- range $i := until 9 }}
{{- $pods = append $pods (printf "%s-%d" $name $i) }}
{{- $hosts = append $hosts (printf "%s-%d.%s-peers" $name $i $name) }}
{{- end }}
{{- $writer := (lookup "v1" "Secret" .Release.Namespace (printf "%s-writer" $secret)).data }}
# Outlives the release, as the replicas' volumes do.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
type: Opaque
data:
  {{- if $known }}
  {{- toYaml $known.data | nindent 2 }}
  {{- else }}
  {{- $authority := genCA "quorate" 3650 }}
  {{- $replica := genSignedCert "replica" (list "127.0.0.1" "::1") $hosts 3650 $authority }}
  {{- $client := genSignedCert "client" nil nil 3650 $authority }}
  {{- $datanode := genSignedCert "datanode" nil nil 3650 $authority }}
  {{- with genSignedCert "writer" nil nil 3650 $authority }}
  {{- $writer = dict "ca.pem" (b64enc $authority.Cert) "cert.pem" (b64enc .Cert) "key.pem" (b64enc .Key) }}
  {{- end }}
  ca.pem: {{ $authority.Cert | b64enc }}
  client.pem: {{ $client.Cert | b64enc }}
  client-key.pem: {{ $client.Key | b64enc }}
  datanode.pem: {{ $datanode.Cert | b64enc }}
  datanode-key.pem: {{ $datanode.Key | b64enc }}
  {{- range $pods }}
  {{ . }}.pem: {{ $replica.Cert | b64enc }}
  {{ . }}-key.pem: {{ $replica.Key | b64enc }}
  {{- end }}
  {{- end }}
{{- with $writer }}
---
# For applications.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}-writer
  labels: {{- include "quorate.labels" $ | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
type: Opaque
data: {{- toYaml . | nindent 2 }}
{{- end }}
{{- else if and (not $known) (lookup "v1" "Secret" .Release.Namespace "") }}
{{- /* The second lookup succeeds only against a real cluster. Without the secret, no pod would start. */}}
{{- fail (printf "there is no secret %s with certificates in namespace %s. Set tls.generate=true to generate it, or create it:\n  %s" $secret .Release.Namespace (include "quorate.certificateSteps" .)) }}
{{- end }}
