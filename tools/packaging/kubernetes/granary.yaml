# An application on three Granary hosts, for Kubernetes 1.30 or later. This file is only validated statically, against the API's
# schemas and the restricted Pod Security Standard; its pods have not been run.
#
# Build tools/packaging/Containerfile, push it to your registry, and replace `image` and app.example.com below. Then:
#
#   openssl rand -hex 32 > cluster-secret
#   openssl rand -hex 32 > secret-key
#   echo "admin $(openssl rand -hex 16) admin" > tokens
#   kubectl create secret generic granary --from-file=cluster-secret --from-file=secret-key --from-file=tokens
#   kubectl create secret tls granary-tls --cert=FULLCHAIN --key=PRIVATE-KEY
#   kubectl create secret generic granary-blobs --from-literal=GRANARY_BLOBS=s3://shop/blobs \
#       --from-literal=AWS_ACCESS_KEY_ID=... --from-literal=AWS_SECRET_ACCESS_KEY=...
#   kubectl apply -f granary.yaml
#   kubectl exec granary-0 -- granary status
apiVersion: v1
kind: Service
metadata:
  name: granary-peers
spec:
  # Headless, so that the name resolves to the address of every pod.
  clusterIP: None
  # Hosts become ready only after they have found each other.
  publishNotReadyAddresses: true
  selector: {app: granary}
  ports:
    - {name: cluster, port: 7778, protocol: UDP}
---
# The API, for backends and operators: ready hosts only.
apiVersion: v1
kind: Service
metadata:
  name: granary
spec:
  selector: {app: granary}
  ports:
    - {name: http, port: 7777}
---
# The application. It is a service of its own, so that publishing it never publishes the API.
apiVersion: v1
kind: Service
metadata:
  name: granary-app
spec:
  selector: {app: granary}
  ports:
    - {name: http, port: 80, targetPort: app}
---
# For the cluster's default ingress class. Redirects, buffering and size limits are settings of its controller.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: granary-app
spec:
  tls:
    - {hosts: [app.example.com], secretName: granary-tls}
  rules:
    - host: app.example.com
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service: {name: granary-app, port: {name: http}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: granary
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: granary}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: granary
spec:
  replicas: 3
  serviceName: granary-peers
  # The default starts a pod only when the previous one is ready, but no host is ready on its own.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: granary}
  template:
    metadata:
      labels: {app: granary}
    spec:
      # Otherwise the services above add GRANARY_* variables to the environment.
      enableServiceLinks: false
      automountServiceAccountToken: false
      # 10 s for `preStop`, up to 10 minutes for a drain, 10 s for --stop-grace, and 25 s after which the host exits by itself.
      terminationGracePeriodSeconds: 660
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
        fsGroup: 7777
        # The default makes the host's private keys group-readable at every mount.
        fsGroupChangePolicy: OnRootMismatch
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: granary}
      containers:
        - name: granary
          image: registry.example.com/granary:0.6.0
          env:
            - {name: GRANARY_SEED, value: granary-peers}
            # Keep this equal to `replicas`.
            - {name: GRANARY_CLUSTER_SIZE, value: "3"}
            # Pods that are scaled away together hand their replicas over first.
            - {name: GRANARY_DRAIN_ON_STOP, value: "true"}
            - {name: GRANARY_CLUSTER_SECRET_FILE, value: /etc/granary/cluster-secret}
            - {name: GRANARY_TOKEN_FILE, value: /etc/granary/tokens}
            - {name: GRANARY_SECRET_KEY_FILE, value: /etc/granary/secret-key}
            # Add every name that clients use, such as granary.NAMESPACE.svc.
            - {name: GRANARY_ALLOW_HOST, value: "granary,app.example.com"}
            # These may name a client's address. Narrow them to the range of the ingress controller's pods.
            - {name: GRANARY_APP_PROXY, value: "10.0.0.0/8,100.64.0.0/10,172.16.0.0/12,192.168.0.0/16"}
            # The volume's root belongs to root, so the host creates a private directory in it.
            - {name: GRANARY_DATA, value: /data/granary}
            - {name: GRANARY_APP_LISTEN, value: "0.0.0.0:8777"}
            # The image listens on 0.0.0.0, and the host advertises the pod's address. For IPv6, set GRANARY_LISTEN to "[::]:7777"
            # and GRANARY_APP_LISTEN to "[::]:8777".
          envFrom:
            # The bucket and its credentials, which only types that use blobs or logs need.
            - secretRef: {name: granary-blobs, optional: true}
          ports:
            - {name: http, containerPort: 7777}
            - {name: app, containerPort: 8777}
            - {name: cluster, containerPort: 7778, protocol: UDP}
          lifecycle:
            # Proxies learn only gradually that a pod is ending, and a host that has got SIGTERM soon refuses their connections.
            preStop:
              sleep: {seconds: 10}
          # A host that waits for its cluster passes /healthz and fails /readyz. Neither answers during log recovery, which gets an hour.
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
            failureThreshold: 1800
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
          resources:
            requests: {cpu: "1", memory: 4Gi}
            # The host derives its memory budget from this limit.
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /etc/granary, readOnly: true}
      volumes:
        - name: secrets
          secret: {secretName: granary, defaultMode: 288} # 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
