# A pod for `strandline tier restore`, in a release that is named strandline. strandline/README.md has the steps.
apiVersion: v1
kind: Pod
metadata:
  name: strandline-restore
spec:
  serviceAccountName: strandline
  enableServiceLinks: false
  terminationGracePeriodSeconds: 1
  securityContext: {runAsNonRoot: true, runAsUser: 1000, runAsGroup: 1000, fsGroup: 1000, seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: strandline
      image: REGISTRY/strandline:TAG
      command: [sleep, infinity]
      # Controllers have no store in their properties. Without workload identity, also set KAFKA_STRANDLINE_REMOTE_STORE_ACCESS_KEY_ID
      # and KAFKA_STRANDLINE_REMOTE_STORE_SECRET_ACCESS_KEY. With store.endpoint, set KAFKA_STRANDLINE_REMOTE_STORE_ENDPOINT.
      env:
        - {name: KAFKA_STRANDLINE_REMOTE_STORE_URL, value: "s3://BUCKET/PREFIX"}
        - {name: KAFKA_STRANDLINE_REMOTE_STORE_REGION, value: eu-west-1}
        - {name: KAFKA_STRANDLINE_REMOTE_RESTORE_POINT_KEY, value: "${file:/etc/secrets/security/authority}"}
      securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      volumeMounts:
        - {name: data, mountPath: /var/lib/strandline}
        - {name: config, mountPath: /etc/strandline, readOnly: true}
        - {name: security, mountPath: /etc/secrets/security, readOnly: true}
  volumes:
    - {name: data, persistentVolumeClaim: {claimName: data-strandline-controller-0}}
    - {name: config, configMap: {name: strandline}}
    - {name: security, secret: {secretName: strandline-security, defaultMode: 288}}
