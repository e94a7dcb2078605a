{{- if ne .Release.Namespace "kube-system" }}
{{- fail "ringipam runs once in a cluster, in kube-system: add --namespace kube-system" }}
{{- end }}
{{- if not (regexMatch "^(seed=[^, ]+(,[^, ]+)*|observer)$" .Values.init) }}
{{- fail "set init to seed=NAME,NAME with the names of two or three nodes and no spaces, or to observer if the ring exists" }}
{{- end }}
{{- if and .Values.removeDeletedNodes (ne .Values.nameField "spec.nodeName") }}
{{- fail "removeDeletedNodes needs hosts that have the names of their Nodes: leave nameField alone" }}
{{- end }}
{{- if hasKey (default dict .Values.podLabels) "app.kubernetes.io/name" }}
{{- fail "the DaemonSet finds its pods by the label app.kubernetes.io/name: take it out of podLabels" }}
{{- end }}
{{- if not (has (toString (dig "rollingUpdate" "maxSurge" 0 (default dict .Values.updateStrategy))) (list "0" "0%")) }}
{{- fail "two daemons cannot share a node's port and data: take maxSurge out of updateStrategy" }}
{{- end }}
{{- $metrics := default dict .Values.metrics }}
{{- if $metrics.enabled }}
{{- if not $metrics.tokenSecret }}
{{- fail "the metrics are served on the nodes' network, so they need a token: create a Secret with the key token, and set metrics.tokenSecret to its name" }}
{{- end }}
{{- if eq $metrics.tokenSecret (default "ringipam" .Values.existingSecret) }}
{{- fail "whoever reads metrics.tokenSecret must not get the ring's password: give the token a Secret of its own" }}
{{- end }}
{{- if eq (toString $metrics.port) "6783" }}
{{- fail "the daemons use port 6783 among themselves: choose another metrics.port" }}
{{- end }}
{{- end }}
