# Generated from the types in crds/src by `quartet-operator crds`: edit those.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: storageclusters.quartet.dev
spec:
  group: quartet.dev
  names:
    categories:
    - quartet
    kind: StorageCluster
    plural: storageclusters
    shortNames:
    - storage
    singular: storagecluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: READY
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: REASON
      type: string
    - jsonPath: .status.memberSummary
      name: MEMBERS
      type: string
    - description: The member that leads the naming service.
      jsonPath: .status.leader
      name: LEADER
      type: string
    - jsonPath: .status.version
      name: VERSION
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: AGE
      type: date
    - jsonPath: .status.conditions[?(@.type=="Ready")].message
      name: MESSAGE
      priority: 1
      type: string
    - jsonPath: .status.problem
      name: PROBLEM
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Files with several copies each, behind an HTTP interface and S3.
        properties:
          spec:
            description: Replicated file storage.
            properties:
              auth:
                description: 'The tokens of HTTP clients. Default: one token, which is generated in the Secret `NAME-token-app`.'
                nullable: true
                properties:
                  open:
                    description: If true, clients need no token. Not with `tokens`.
                    type: boolean
                  tokens:
                    description: 'Default: one generated token, `app`. Removing an entry revokes the token and deletes its generated Secret.'
                    items:
                      properties:
                        name:
                          description: Lower-case letters, digits and `-`. Part of the name of the Secret.
                          maxLength: 63
                          minLength: 1
                          type: string
                          x-kubernetes-validations:
                          - message: 'auth.tokens: name must be lower-case letters, digits and ''-'', beginning and ending with a letter or digit'
                            rule: self.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?$')
                        readOnly:
                          default: false
                          description: If true, the token cannot change data.
                          type: boolean
                        secretRef:
                          description: 'Your own token. Default: it is generated, as `token` in the Secret `NAME-token-TOKEN`.'
                          nullable: true
                          properties:
                            key:
                              default: token
                              description: The key in the Secret that has the token.
                              maxLength: 253
                              minLength: 1
                              type: string
                            name:
                              description: Name of a Secret in the namespace of the resource.
                              maxLength: 253
                              minLength: 1
                              type: string
                          required:
                          - name
                          type: object
                      required:
                      - name
                      type: object
                    maxItems: 32
                    minItems: 1
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                type: object
                x-kubernetes-validations:
                - message: 'auth.open: true lets every client in; remove it or auth.tokens'
                  rule: '!(has(self.open) && self.open && has(self.tokens))'
              backup:
                description: Scheduled backups. The annotation `quartet.dev/backup` with a new value starts one now.
                nullable: true
                properties:
                  compression:
                    description: 'GaleraCluster: how new backups are compressed. Default: `none`. One of none, zstd, in any case.'
                    maxLength: 32
                    nullable: true
                    type: string
                    x-kubernetes-validations:
                    - message: 'Unsupported value: must be one of none, zstd'
                      rule: self.lowerAscii() in ['none', 'zstd']
                  fullEvery:
                    description: |-
                      ShardedDatabase: time between full backups, such as `7d`. The backups between them are differential.
                      Default: every backup is full.
                    maxLength: 24
                    minLength: 2
                    pattern: ^([0-9]{1,3}(\.[0-9]{1,3})? ?[dD] ?)?(([0-9]{1,6}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){0,4}$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration in s, m, h and d, like 30s, 12h or 7d
                      rule: self.matches('^([0-9]{1,3}([.][0-9]{1,3})? ?[dD] ?)?(([0-9]{1,6}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){0,4}$')
                    - message: 'M is ambiguous: write 30d for a month, or m for minutes'
                      rule: '!self.matches(''M($|[^sS])'')'
                  keep:
                    default: 7
                    description: |-
                      Keeps this many scheduled backups, and also this many of the newest backups, whether scheduled or manual.
                      1 to 200. Only verified backups count.
                    format: int32
                    maximum: 200.0
                    minimum: 1.0
                    type: integer
                  keepFor:
                    description: Besides `keep`, keeps all that a restore to any time within this period needs, such as `30d` or `720h`.
                    maxLength: 24
                    minLength: 2
                    pattern: ^([0-9]{1,3}(\.[0-9]{1,3})? ?[dD] ?)?(([0-9]{1,6}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){0,4}$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration in s, m, h and d, like 30s, 12h or 7d
                      rule: self.matches('^([0-9]{1,3}([.][0-9]{1,3})? ?[dD] ?)?(([0-9]{1,6}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){0,4}$')
                    - message: 'M is ambiguous: write 30d for a month, or m for minutes'
                      rule: '!self.matches(''M($|[^sS])'')'
                  s3:
                    description: A place in an S3 bucket.
                    properties:
                      addressing:
                        description: 'Whether requests name the bucket in their path, or before the endpoint''s host name. Default: `path`. One of path, virtualHost, in any case.'
                        maxLength: 32
                        nullable: true
                        type: string
                        x-kubernetes-validations:
                        - message: 'Unsupported value: must be one of path, virtualHost'
                          rule: self.lowerAscii() in ['path', 'virtualhost']
                      bucket:
                        description: The bucket must exist. A StorageCluster can provide it.
                        maxLength: 63
                        minLength: 3
                        type: string
                      kmsKeyId:
                        description: 'With `aws:kms`: the ID, alias or ARN of the key. Default: the provider''s key.'
                        maxLength: 2048
                        minLength: 1
                        nullable: true
                        type: string
                      prefix:
                        description: 'A folder in the bucket: letters, digits, `/`, `_`, `.` and `-`. Several resources can share it.'
                        maxLength: 256
                        type: string
                      secretRef:
                        description: |-
                          A Secret with `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`. Optional: `AWS_ENDPOINT_URL`, `AWS_REGION`, `AWS_SESSION_TOKEN`, `ca.crt`.
                          With `serviceAccountName`, the keys and the Secret itself are optional.
                        properties:
                          name:
                            description: Name of a Secret in the namespace of the resource.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                      serverSideEncryption:
                        description: Each upload asks the bucket for this encryption, with the header `x-amz-server-side-encryption`. One of AES256, aws:kms, in any case.
                        maxLength: 32
                        nullable: true
                        type: string
                        x-kubernetes-validations:
                        - message: 'Unsupported value: must be one of AES256, aws:kms'
                          rule: self.lowerAscii() in ['aes256', 'aws:kms']
                    required:
                    - bucket
                    type: object
                  schedule:
                    default: 0 3 * * *
                    description: Five fields as in cron, in UTC, or `@hourly`, `@daily`, `@weekly` or `@monthly`.
                    maxLength: 256
                    minLength: 1
                    type: string
                required:
                - s3
                type: object
              copies:
                description: |-
                  Copies of each file, at most one per member. Default: 3, or `replicas` if that is less. An upload is acknowledged
                  when a majority of its copies is on disk. A change also applies to existing files.
                format: int32
                maximum: 7.0
                minimum: 1.0
                nullable: true
                type: integer
                x-kubernetes-validations:
                - message: copies must be between 1 and 7
                  rule: self >= 1 && self <= 7
              deletionPolicy:
                default: Retain
                description: Whether the volumes are kept or deleted together with the resource. One of Retain, Delete, in any case.
                maxLength: 32
                type: string
                x-kubernetes-validations:
                - message: 'Unsupported value: must be one of Retain, Delete'
                  rule: self.lowerAscii() in ['retain', 'delete']
              env:
                description: 'Environment of all pods, for backups: `HTTPS_PROXY`, `NO_PROXY`, and names that begin with `AWS_`.'
                items:
                  description: EnvVar represents an environment variable present in a Container.
                  properties:
                    name:
                      description: Name of the environment variable. Must be a C_IDENTIFIER.
                      type: string
                    value:
                      description: 'Variable references $(VAR_NAME) are expanded using the previously defined environment variables in the container and any service environment variables. If a variable cannot be resolved, the reference in the input string will be unchanged. Double $$ are reduced to a single $, which allows for escaping the $(VAR_NAME) syntax: i.e. "$$(VAR_NAME)" will produce the string literal "$(VAR_NAME)". Escaped references will never be expanded, regardless of whether the variable exists or not. Defaults to "".'
                      type: string
                    valueFrom:
                      description: Source for the environment variable's value. Cannot be used if value is not empty.
                      properties:
                        configMapKeyRef:
                          description: Selects a key of a ConfigMap.
                          properties:
                            key:
                              description: The key to select.
                              type: string
                            name:
                              description: 'Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names'
                              type: string
                            optional:
                              description: Specify whether the ConfigMap or its key must be defined
                              type: boolean
                          required:
                          - key
                          - name
                          type: object
                        fieldRef:
                          description: 'Selects a field of the pod: supports metadata.name, metadata.namespace, `metadata.labels[''<KEY>'']`, `metadata.annotations[''<KEY>'']`, spec.nodeName, spec.serviceAccountName, status.hostIP, status.podIP, status.podIPs.'
                          properties:
                            apiVersion:
                              description: Version of the schema the FieldPath is written in terms of, defaults to "v1".
                              type: string
                            fieldPath:
                              description: Path of the field to select in the specified API version.
                              type: string
                          required:
                          - fieldPath
                          type: object
                        resourceFieldRef:
                          description: 'Selects a resource of the container: only resources limits and requests (limits.cpu, limits.memory, limits.ephemeral-storage, requests.cpu, requests.memory and requests.ephemeral-storage) are currently supported.'
                          properties:
                            containerName:
                              description: 'Container name: required for volumes, optional for env vars'
                              type: string
                            divisor:
                              description: Specifies the output format of the exposed resources, defaults to "1"
                              nullable: true
                              x-kubernetes-int-or-string: true
                            resource:
                              description: 'Required: resource to select'
                              type: string
                          required:
                          - resource
                          type: object
                        secretKeyRef:
                          description: Selects a key of a secret in the pod's namespace
                          properties:
                            key:
                              description: The key of the secret to select from.  Must be a valid secret key.
                              type: string
                            name:
                              description: 'Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names'
                              type: string
                            optional:
                              description: Specify whether the Secret or its key must be defined
                              type: boolean
                          required:
                          - key
                          - name
                          type: object
                      type: object
                  required:
                  - name
                  type: object
                maxItems: 32
                type: array
              hibernated:
                default: false
                description: |-
                  If true, all pods are stopped, one at a time. Volumes and Services are kept, and the TTLs of locks stand still.
                  Cannot change while `paused` is true.
                type: boolean
              image:
                description: 'Image of the members. Default: the operator''s setting.'
                maxLength: 512
                minLength: 1
                nullable: true
                type: string
              imagePullPolicy:
                description: 'When the image is pulled. Default: the operator''s setting. One of Always, IfNotPresent, Never, in any case.'
                maxLength: 32
                nullable: true
                type: string
                x-kubernetes-validations:
                - message: 'Unsupported value: must be one of Always, IfNotPresent, Never'
                  rule: self.lowerAscii() in ['always', 'ifnotpresent', 'never']
              imagePullSecrets:
                description: Names of Secrets with registry credentials, in the same namespace.
                items:
                  maxLength: 253
                  minLength: 1
                  type: string
                maxItems: 8
                type: array
              inheritedMetadata:
                description: |-
                  Labels and annotations for all objects of the resource, also Secrets and claims. A claim gets them just after it is
                  created. `podTemplate` and `service` have precedence. A change restarts the pods, one at a time.
                nullable: true
                properties:
                  annotations:
                    additionalProperties:
                      maxLength: 4096
                      type: string
                    description: Annotations to add.
                    maxProperties: 32
                    type: object
                  labels:
                    additionalProperties:
                      maxLength: 63
                      type: string
                    description: Labels to add.
                    maxProperties: 32
                    type: object
                type: object
              metadata:
                default:
                  embedded: {}
                description: Where file names and locations are stored.
                properties:
                  embedded:
                    default: {}
                    description: On the members themselves. They always store them.
                    type: object
                  mysql:
                    description: A copy in MySQL, for queries. The cluster does not depend on it.
                    nullable: true
                    properties:
                      database:
                        description: Database in the GaleraCluster. It is created if it does not exist.
                        maxLength: 64
                        minLength: 1
                        nullable: true
                        type: string
                        x-kubernetes-validations:
                        - message: metadata.mysql.database must be letters, digits, '_' and '-', beginning with a letter
                          rule: self.matches('^[A-Za-z][A-Za-z0-9_-]*$')
                        - message: metadata.mysql.database must not be mysql, sys, quartet, information_schema or performance_schema
                          rule: '!self.matches(''^(?i)(mysql|sys|quartet|information_schema|performance_schema)$'')'
                      galeraClusterRef:
                        description: A GaleraCluster in the same namespace. It gets the user `storage-NAME`.
                        nullable: true
                        properties:
                          name:
                            description: Name of a GaleraCluster in the same namespace.
                            maxLength: 40
                            minLength: 1
                            type: string
                            x-kubernetes-validations:
                            - message: metadata.mysql.galeraClusterRef.name must be the name of a GaleraCluster in this namespace
                              rule: self.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
                        required:
                        - name
                        type: object
                      urlSecretRef:
                        description: A key of a Secret in the same namespace, with `mysql://USER:PASSWORD@HOST:PORT/DATABASE`.
                        nullable: true
                        properties:
                          key:
                            default: url
                            description: The key in the Secret that has the URL.
                            maxLength: 253
                            minLength: 1
                            type: string
                          name:
                            description: Name of a Secret in the namespace of the resource.
                            maxLength: 253
                            minLength: 1
                            type: string
                            x-kubernetes-validations:
                            - message: metadata.mysql.urlSecretRef.name must be the name of a Secret in this namespace
                              rule: self.matches('^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$')
                        required:
                        - name
                        type: object
                    type: object
                    x-kubernetes-validations:
                    - message: metadata.mysql needs either galeraClusterRef or urlSecretRef
                      rule: has(self.galeraClusterRef) != has(self.urlSecretRef)
                    - message: metadata.mysql.database is required with galeraClusterRef, and not allowed with urlSecretRef
                      rule: has(self.database) == has(self.galeraClusterRef)
                type: object
              networkPolicy:
                default:
                  clients: {}
                  enabled: true
                description: Settings of the NetworkPolicies that the operator creates.
                properties:
                  clients:
                    default: {}
                    description: Who can connect to the client ports.
                    properties:
                      from:
                        description: 'Peers as in a NetworkPolicy. Default: everybody can connect. Empty: nobody can.'
                        items:
                          description: NetworkPolicyPeer describes a peer to allow traffic to/from. Only certain combinations of fields are allowed
                          properties:
                            ipBlock:
                              description: ipBlock defines policy on a particular IPBlock. If this field is set then neither of the other fields can be.
                              properties:
                                cidr:
                                  description: cidr is a string representing the IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64"
                                  type: string
                                except:
                                  description: except is a slice of CIDRs that should not be included within an IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64" Except values will be rejected if they are outside the cidr range
                                  items:
                                    type: string
                                  type: array
                              required:
                              - cidr
                              type: object
                            namespaceSelector:
                              description: |-
                                namespaceSelector selects namespaces using cluster-scoped labels. This field follows standard label selector semantics; if present but empty, it selects all namespaces.

                                If podSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the namespaces selected by namespaceSelector. Otherwise it selects all pods in the namespaces selected by namespaceSelector.
                              properties:
                                matchExpressions:
                                  description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                  items:
                                    description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                    properties:
                                      key:
                                        description: key is the label key that the selector applies to.
                                        type: string
                                      operator:
                                        description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                        type: string
                                      values:
                                        description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                  type: object
                              type: object
                            podSelector:
                              description: |-
                                podSelector is a label selector which selects pods. This field follows standard label selector semantics; if present but empty, it selects all pods.

                                If namespaceSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the Namespaces selected by NamespaceSelector. Otherwise it selects the pods matching podSelector in the policy's own namespace.
                              properties:
                                matchExpressions:
                                  description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                  items:
                                    description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                    properties:
                                      key:
                                        description: key is the label key that the selector applies to.
                                        type: string
                                      operator:
                                        description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                        type: string
                                      values:
                                        description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                  type: object
                              type: object
                          type: object
                        maxItems: 32
                        nullable: true
                        type: array
                    type: object
                    x-kubernetes-validations:
                    - message: 'networkPolicy.clients.from: each peer needs an ipBlock, a podSelector or a namespaceSelector; a selector {} selects all'
                      rule: '!has(self.from) || self.from.all(peer, has(peer.ipBlock) || has(peer.podSelector) || has(peer.namespaceSelector))'
                    - message: 'networkPolicy.clients.from: a peer cannot have both an ipBlock and selectors; use two peers'
                      rule: '!has(self.from) || self.from.all(peer, !has(peer.ipBlock) || !(has(peer.podSelector) || has(peer.namespaceSelector)))'
                  enabled:
                    default: true
                    description: |-
                      If false, the operator creates no NetworkPolicies and deletes those that it has created. Every pod can then reach
                      the ports between members, unless your own policies prevent it.
                    type: boolean
                type: object
                x-kubernetes-validations:
                - message: networkPolicy.clients.from has no effect while networkPolicy.enabled is false; remove one of them
                  rule: self.enabled || !has(self.clients.from)
              paused:
                default: false
                description: If true, the operator updates only the status. Lost members are not replaced.
                type: boolean
              podTemplate:
                default: {}
                description: Extra labels and annotations of the pods.
                properties:
                  metadata:
                    description: Added to each pod.
                    nullable: true
                    properties:
                      annotations:
                        additionalProperties:
                          maxLength: 4096
                          type: string
                        description: Annotations to add.
                        maxProperties: 32
                        type: object
                      labels:
                        additionalProperties:
                          maxLength: 63
                          type: string
                        description: Labels to add.
                        maxProperties: 32
                        type: object
                    type: object
                type: object
              recovery:
                default:
                  healthTimeout: 2s
                  interval: 30s
                  replicationTimeout: 30s
                description: How missing copies are repaired, and manual recovery.
                properties:
                  bootstrapFrom:
                    description: |-
                      After a lost quorum: continue with the data of this member. **Changes that it has not received are lost.** Make
                      sure that members that do not answer are off: they could still be serving clients.
                    nullable: true
                    properties:
                      member:
                        description: 'Name of the member: `shop-1`.'
                        maxLength: 63
                        minLength: 1
                        type: string
                      position:
                        description: The member's `position` in `status.members`. It takes effect only once, because the data gets a new UUID.
                        maxLength: 64
                        minLength: 38
                        type: string
                        x-kubernetes-validations:
                        - message: recovery.bootstrapFrom.position must be UUID:SEQNO, as in status.members
                          rule: self.matches('^[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}:[0-9]{1,19}$')
                    required:
                    - member
                    - position
                    type: object
                  healthTimeout:
                    default: 2s
                    description: Timeout of a health check, 100ms to 1m.
                    maxLength: 24
                    pattern: ^(([0-9]{1,8}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){1,4}$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration in ms, s, m and h, like 500ms, 1.5s, 1m30s or 24h
                      rule: self.matches('^(([0-9]{1,8}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){1,4}$')
                    - message: recovery.healthTimeout must be between 100ms and 1m
                      rule: duration(self.lowerAscii().replace(' ', '')) >= duration('100ms') && duration(self.lowerAscii().replace(' ', '')) <= duration('1m')
                  interval:
                    default: 30s
                    description: How often missing copies are searched for, 1s to 1h. A member that returns gets its copies at once.
                    maxLength: 24
                    pattern: ^(([0-9]{1,8}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){1,4}$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration in ms, s, m and h, like 500ms, 1.5s, 1m30s or 24h
                      rule: self.matches('^(([0-9]{1,8}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){1,4}$')
                    - message: recovery.interval must be between 1s and 1h
                      rule: duration(self.lowerAscii().replace(' ', '')) >= duration('1s') && duration(self.lowerAscii().replace(' ', '')) <= duration('1h')
                  replaceAfter:
                    description: |-
                      If a member is down for so long, the others make further copies of its files, as long as their volumes are less
                      than 80 % full. At least 2s. Without this field, the copies wait for that member.
                    maxLength: 24
                    minLength: 2
                    pattern: ^([0-9]{1,3}(\.[0-9]{1,3})? ?[dD] ?)?(([0-9]{1,6}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){0,4}$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration in s, m, h and d, like 30s, 12h or 7d
                      rule: self.matches('^([0-9]{1,3}([.][0-9]{1,3})? ?[dD] ?)?(([0-9]{1,6}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){0,4}$')
                    - message: recovery.replaceAfter must be at least 2s
                      rule: 'self.matches(''[dD]'') ? self.matches(''[1-9][0-9.]* ?[dD]'') : duration(self.lowerAscii().replace('' '', '''')) >= duration(''2s'')'
                  replicationTimeout:
                    default: 30s
                    description: Timeout of a copy that makes no progress, 1s to 1h.
                    maxLength: 24
                    pattern: ^(([0-9]{1,8}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){1,4}$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration in ms, s, m and h, like 500ms, 1.5s, 1m30s or 24h
                      rule: self.matches('^(([0-9]{1,8}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){1,4}$')
                    - message: recovery.replicationTimeout must be between 1s and 1h
                      rule: duration(self.lowerAscii().replace(' ', '')) >= duration('1s') && duration(self.lowerAscii().replace(' ', '')) <= duration('1h')
                type: object
              replicas:
                default: 3
                description: Number of members, 1 to 32. The first five vote, or three of four. A member is emptied before it is removed.
                format: int32
                maximum: 32.0
                minimum: 1.0
                type: integer
                x-kubernetes-validations:
                - message: replicas must be between 1 and 32
                  rule: self >= 1 && self <= 32
              resources:
                default: {}
                description: Requests and limits of each member. All containers of a pod get them, so that pods can meet quotas and be `Guaranteed`.
                properties:
                  limits:
                    description: 'Default: no limits.'
                    nullable: true
                    properties:
                      cpu:
                        description: CPU, like `500m` or `2`.
                        maxLength: 16
                        nullable: true
                        pattern: ^[0-9]{1,12}(\.[0-9]{1,3})?(m|Ki|Mi|Gi|Ti|k|M|G|T)?$
                        x-kubernetes-int-or-string: true
                      memory:
                        description: Memory, like `256Mi`.
                        maxLength: 16
                        nullable: true
                        pattern: ^([0-9]{1,12}(\.[0-9]{1,3})?|\.[0-9]{1,3})(m| ?([kKMgGtT]?[bB]?|[kKmMgGtT][iI][bB]?|m[bB]))$
                        x-kubernetes-int-or-string: true
                    type: object
                  requests:
                    description: 'Default: enough for the default sizes.'
                    nullable: true
                    properties:
                      cpu:
                        description: CPU, like `500m` or `2`.
                        maxLength: 16
                        nullable: true
                        pattern: ^[0-9]{1,12}(\.[0-9]{1,3})?(m|Ki|Mi|Gi|Ti|k|M|G|T)?$
                        x-kubernetes-int-or-string: true
                      memory:
                        description: Memory, like `256Mi`.
                        maxLength: 16
                        nullable: true
                        pattern: ^([0-9]{1,12}(\.[0-9]{1,3})?|\.[0-9]{1,3})(m| ?([kKMgGtT]?[bB]?|[kKmMgGtT][iI][bB]?|m[bB]))$
                        x-kubernetes-int-or-string: true
                    type: object
                type: object
              restore:
                description: Creates the resource from a backup. Can be set only when the resource is created.
                nullable: true
                properties:
                  backup:
                    default: latest
                    description: '`latest`, a name from `status.backups`, or such a name without its time for the latest backup of that cluster.'
                    maxLength: 128
                    minLength: 1
                    type: string
                  follow:
                    description: |-
                      ShardedDatabase: `true` creates a standby, which replays the source's archive and serves no clients.
                      A change to `false` promotes it, and cannot be undone. Not with `time`.
                    nullable: true
                    type: boolean
                  s3:
                    description: A place in an S3 bucket.
                    properties:
                      addressing:
                        description: 'Whether requests name the bucket in their path, or before the endpoint''s host name. Default: `path`. One of path, virtualHost, in any case.'
                        maxLength: 32
                        nullable: true
                        type: string
                        x-kubernetes-validations:
                        - message: 'Unsupported value: must be one of path, virtualHost'
                          rule: self.lowerAscii() in ['path', 'virtualhost']
                      bucket:
                        description: The bucket must exist. A StorageCluster can provide it.
                        maxLength: 63
                        minLength: 3
                        type: string
                      prefix:
                        description: 'A folder in the bucket: letters, digits, `/`, `_`, `.` and `-`. Several resources can share it.'
                        maxLength: 256
                        type: string
                      secretRef:
                        description: |-
                          A Secret with `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`. Optional: `AWS_ENDPOINT_URL`, `AWS_REGION`, `AWS_SESSION_TOKEN`, `ca.crt`.
                          With `serviceAccountName`, the keys and the Secret itself are optional.
                        properties:
                          name:
                            description: Name of a Secret in the namespace of the resource.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                    required:
                    - bucket
                    type: object
                  time:
                    description: |-
                      GaleraCluster and ShardedDatabase: the time to restore (RFC 3339). With one shard, the restore is exact. Otherwise it
                      ends at the last restore point at or before this time.
                    format: date-time
                    nullable: true
                    type: string
                required:
                - s3
                type: object
              s3:
                default:
                  uploadExpiry: 7d
                description: S3 on port 9000. Every request must be signed with a key, except reads of what is public.
                properties:
                  buckets:
                    description: Buckets to create. Clients can create more, but cannot delete these. Removing an entry deletes nothing.
                    items:
                      properties:
                        name:
                          description: 3 to 63 lower-case letters, digits, `.` and `-`.
                          maxLength: 63
                          type: string
                          x-kubernetes-validations:
                          - message: 's3.buckets: name must be 3 to 63 lower-case letters, digits, ''.'' and ''-'', beginning and ending with a letter or digit, without ''..'' or the prefix ''xn--'', and not an IP address'
                            rule: self.matches('^[a-z0-9][a-z0-9.-]+[a-z0-9]$') && !self.matches('[.][.]|^xn--|^[0-9]+([.][0-9]+){3}$')
                        publicRead:
                          description: If true, anyone who can reach the port can download the objects without a key. Listing still needs one.
                          type: boolean
                      required:
                      - name
                      type: object
                    maxItems: 100
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  domains:
                    description: The host names of your endpoints, such as `s3.example.com`. `BUCKET.s3.example.com` then names a bucket.
                    items:
                      maxLength: 253
                      type: string
                    maxItems: 16
                    type: array
                    x-kubernetes-validations:
                    - message: 's3.domains: each must be a host name such as s3.example.com, without ''https://'' or ''*.'', and not an IP address'
                      rule: self.all(name, name.matches('^([a-zA-Z0-9]([-a-zA-Z0-9]{0,61}[a-zA-Z0-9])?[.])*[a-zA-Z]([-a-zA-Z0-9]{0,61}[a-zA-Z0-9])?[.]?(:[0-9]{1,5})?$'))
                  keys:
                    description: Each key gets the Secret `NAME-s3-KEY`. Removing an entry revokes the key and deletes its Secret.
                    items:
                      properties:
                        buckets:
                          description: 'The buckets that the key may use, create and see. Without this field: all.'
                          items:
                            maxLength: 63
                            type: string
                          maxItems: 32
                          nullable: true
                          type: array
                          x-kubernetes-validations:
                          - message: 's3.keys: buckets must not be empty; remove the field to allow all buckets'
                            rule: self.size() > 0
                          - message: 's3.keys: each of buckets must be 3 to 63 lower-case letters, digits, ''.'' and ''-'', beginning and ending with a letter or digit, without ''..'' or the prefix ''xn--'', and not an IP address'
                            rule: self.all(name, name.matches('^[a-z0-9][a-z0-9.-]+[a-z0-9]$') && !name.matches('[.][.]|^xn--|^[0-9]+([.][0-9]+){3}$'))
                        canPublish:
                          description: If true, the key can set a bucket policy that allows public reads. Has no effect with `readOnly`.
                          type: boolean
                        name:
                          description: Lower-case letters, digits and `-`. Part of the name of the Secret.
                          maxLength: 63
                          minLength: 1
                          type: string
                          x-kubernetes-validations:
                          - message: 's3.keys: name must be lower-case letters, digits and ''-'', beginning and ending with a letter or digit'
                            rule: self.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?$')
                        readOnly:
                          default: false
                          description: If true, the key can only list and read.
                          type: boolean
                      required:
                      - name
                      type: object
                    maxItems: 32
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  uploadExpiry:
                    default: 7d
                    description: Multipart uploads that are not completed within this time are deleted. At least 2s.
                    maxLength: 24
                    minLength: 2
                    pattern: ^([0-9]{1,3}(\.[0-9]{1,3})? ?[dD] ?)?(([0-9]{1,6}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){0,4}$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration in s, m, h and d, like 30s, 12h or 7d
                      rule: self.matches('^([0-9]{1,3}([.][0-9]{1,3})? ?[dD] ?)?(([0-9]{1,6}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){0,4}$')
                    - message: s3.uploadExpiry must be at least 2s
                      rule: 'self.matches(''[dD]'') ? self.matches(''[1-9][0-9.]* ?[dD]'') : duration(self.lowerAscii().replace('' '', '''')) >= duration(''2s'')'
                type: object
              scheduling:
                default: {}
                description: Scheduling of the members.
                properties:
                  affinity:
                    description: Without a podAntiAffinity, members prefer different nodes and zones.
                    nullable: true
                    properties:
                      nodeAffinity:
                        description: Describes node affinity scheduling rules for the pod.
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            description: The scheduler will prefer to schedule pods to nodes that satisfy the affinity expressions specified by this field, but it may choose a node that violates one or more of the expressions. The node that is most preferred is the one with the greatest sum of weights, i.e. for each node that meets all of the scheduling requirements (resource request, requiredDuringScheduling affinity expressions, etc.), compute a sum by iterating through the elements of this field and adding "weight" to the sum if the node matches the corresponding matchExpressions; the node(s) with the highest sum are the most preferred.
                            items:
                              description: An empty preferred scheduling term matches all objects with implicit weight 0 (i.e. it's a no-op). A null preferred scheduling term matches no objects (i.e. is also a no-op).
                              properties:
                                preference:
                                  description: A node selector term, associated with the corresponding weight.
                                  properties:
                                    matchExpressions:
                                      description: A list of node selector requirements by node's labels.
                                      items:
                                        description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: The label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                            type: string
                                          values:
                                            description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchFields:
                                      description: A list of node selector requirements by node's fields.
                                      items:
                                        description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: The label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                            type: string
                                          values:
                                            description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                  type: object
                                weight:
                                  description: Weight associated with matching the corresponding nodeSelectorTerm, in the range 1-100.
                                  format: int32
                                  type: integer
                              required:
                              - preference
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            description: If the affinity requirements specified by this field are not met at scheduling time, the pod will not be scheduled onto the node. If the affinity requirements specified by this field cease to be met at some point during pod execution (e.g. due to an update), the system may or may not try to eventually evict the pod from its node.
                            properties:
                              nodeSelectorTerms:
                                description: Required. A list of node selector terms. The terms are ORed.
                                items:
                                  description: A null or empty node selector term matches no objects. The requirements of them are ANDed. The TopologySelectorTerm type implements a subset of the NodeSelectorTerm.
                                  properties:
                                    matchExpressions:
                                      description: A list of node selector requirements by node's labels.
                                      items:
                                        description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: The label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                            type: string
                                          values:
                                            description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchFields:
                                      description: A list of node selector requirements by node's fields.
                                      items:
                                        description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: The label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                            type: string
                                          values:
                                            description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                  type: object
                                type: array
                            required:
                            - nodeSelectorTerms
                            type: object
                        type: object
                      podAffinity:
                        description: Describes pod affinity scheduling rules (e.g. co-locate this pod in the same node, zone, etc. as some other pod(s)).
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            description: The scheduler will prefer to schedule pods to nodes that satisfy the affinity expressions specified by this field, but it may choose a node that violates one or more of the expressions. The node that is most preferred is the one with the greatest sum of weights, i.e. for each node that meets all of the scheduling requirements (resource request, requiredDuringScheduling affinity expressions, etc.), compute a sum by iterating through the elements of this field and adding "weight" to the sum if the node has pods which matches the corresponding podAffinityTerm; the node(s) with the highest sum are the most preferred.
                            items:
                              description: The weights of all of the matched WeightedPodAffinityTerm fields are added per-node to find the most preferred node(s)
                              properties:
                                podAffinityTerm:
                                  description: Required. A pod affinity term, associated with the corresponding weight.
                                  properties:
                                    labelSelector:
                                      description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                          items:
                                            description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to.
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                type: string
                                              values:
                                                description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                          type: object
                                      type: object
                                    matchLabelKeys:
                                      description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                      items:
                                        type: string
                                      type: array
                                    mismatchLabelKeys:
                                      description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                      items:
                                        type: string
                                      type: array
                                    namespaceSelector:
                                      description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                          items:
                                            description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to.
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                type: string
                                              values:
                                                description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                          type: object
                                      type: object
                                    namespaces:
                                      description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                      items:
                                        type: string
                                      type: array
                                    topologyKey:
                                      description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                      type: string
                                  required:
                                  - topologyKey
                                  type: object
                                weight:
                                  description: weight associated with matching the corresponding podAffinityTerm, in the range 1-100.
                                  format: int32
                                  type: integer
                              required:
                              - podAffinityTerm
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            description: If the affinity requirements specified by this field are not met at scheduling time, the pod will not be scheduled onto the node. If the affinity requirements specified by this field cease to be met at some point during pod execution (e.g. due to a pod label update), the system may or may not try to eventually evict the pod from its node. When there are multiple elements, the lists of nodes corresponding to each podAffinityTerm are intersected, i.e. all terms must be satisfied.
                            items:
                              description: Defines a set of pods (namely those matching the labelSelector relative to the given namespace(s)) that this pod should be co-located (affinity) or not co-located (anti-affinity) with, where co-located is defined as running on a node whose value of the label with key <topologyKey> matches that of any node on which a pod of the set of pods is running
                              properties:
                                labelSelector:
                                  description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                      items:
                                        description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                      type: object
                                  type: object
                                matchLabelKeys:
                                  description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                      items:
                                        description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                      type: object
                                  type: object
                                namespaces:
                                  description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            type: array
                        type: object
                      podAntiAffinity:
                        description: Describes pod anti-affinity scheduling rules (e.g. avoid putting this pod in the same node, zone, etc. as some other pod(s)).
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            description: The scheduler will prefer to schedule pods to nodes that satisfy the anti-affinity expressions specified by this field, but it may choose a node that violates one or more of the expressions. The node that is most preferred is the one with the greatest sum of weights, i.e. for each node that meets all of the scheduling requirements (resource request, requiredDuringScheduling anti-affinity expressions, etc.), compute a sum by iterating through the elements of this field and adding "weight" to the sum if the node has pods which matches the corresponding podAffinityTerm; the node(s) with the highest sum are the most preferred.
                            items:
                              description: The weights of all of the matched WeightedPodAffinityTerm fields are added per-node to find the most preferred node(s)
                              properties:
                                podAffinityTerm:
                                  description: Required. A pod affinity term, associated with the corresponding weight.
                                  properties:
                                    labelSelector:
                                      description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                          items:
                                            description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to.
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                type: string
                                              values:
                                                description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                          type: object
                                      type: object
                                    matchLabelKeys:
                                      description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                      items:
                                        type: string
                                      type: array
                                    mismatchLabelKeys:
                                      description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                      items:
                                        type: string
                                      type: array
                                    namespaceSelector:
                                      description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                          items:
                                            description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to.
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                type: string
                                              values:
                                                description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                          type: object
                                      type: object
                                    namespaces:
                                      description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                      items:
                                        type: string
                                      type: array
                                    topologyKey:
                                      description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                      type: string
                                  required:
                                  - topologyKey
                                  type: object
                                weight:
                                  description: weight associated with matching the corresponding podAffinityTerm, in the range 1-100.
                                  format: int32
                                  type: integer
                              required:
                              - podAffinityTerm
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            description: If the anti-affinity requirements specified by this field are not met at scheduling time, the pod will not be scheduled onto the node. If the anti-affinity requirements specified by this field cease to be met at some point during pod execution (e.g. due to a pod label update), the system may or may not try to eventually evict the pod from its node. When there are multiple elements, the lists of nodes corresponding to each podAffinityTerm are intersected, i.e. all terms must be satisfied.
                            items:
                              description: Defines a set of pods (namely those matching the labelSelector relative to the given namespace(s)) that this pod should be co-located (affinity) or not co-located (anti-affinity) with, where co-located is defined as running on a node whose value of the label with key <topologyKey> matches that of any node on which a pod of the set of pods is running
                              properties:
                                labelSelector:
                                  description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                      items:
                                        description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                      type: object
                                  type: object
                                matchLabelKeys:
                                  description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                      items:
                                        description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                      type: object
                                  type: object
                                namespaces:
                                  description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            type: array
                        type: object
                    type: object
                  nodeSelector:
                    additionalProperties:
                      maxLength: 63
                      type: string
                    description: Labels that a node must have, as in a pod.
                    maxProperties: 32
                    type: object
                  priorityClassName:
                    description: PriorityClass of all pods. It must exist.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  tolerations:
                    description: Tolerations, as in a pod.
                    items:
                      description: The pod this Toleration is attached to tolerates any taint that matches the triple <key,value,effect> using the matching operator <operator>.
                      properties:
                        effect:
                          description: Effect indicates the taint effect to match. Empty means match all taint effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                          type: string
                        key:
                          description: Key is the taint key that the toleration applies to. Empty means match all taint keys. If the key is empty, operator must be Exists; this combination means to match all values and all keys.
                          type: string
                        operator:
                          description: Operator represents a key's relationship to the value. Valid operators are Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so that a pod can tolerate all taints of a particular category.
                          type: string
                        tolerationSeconds:
                          description: TolerationSeconds represents the period of time the toleration (which must be of effect NoExecute, otherwise this field is ignored) tolerates the taint. By default, it is not set, which means tolerate the taint forever (do not evict). Zero and negative values will be treated as 0 (evict immediately) by the system.
                          format: int64
                          type: integer
                        value:
                          description: Value is the taint value the toleration matches to. If the operator is Exists, the value should be empty, otherwise just a regular string.
                          type: string
                      type: object
                    maxItems: 32
                    type: array
                  topologySpread:
                    description: 'Default: the scheduler''s own spreading over nodes and zones. A constraint without a labelSelector applies to this cluster''s members.'
                    items:
                      description: TopologySpreadConstraint specifies how to spread matching pods among the given topology.
                      properties:
                        labelSelector:
                          description: LabelSelector is used to find matching pods. Pods that match this label selector are counted to determine the number of pods in their corresponding topology domain.
                          properties:
                            matchExpressions:
                              description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                              items:
                                description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                properties:
                                  key:
                                    description: key is the label key that the selector applies to.
                                    type: string
                                  operator:
                                    description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                    type: string
                                  values:
                                    description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                    items:
                                      type: string
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                              type: object
                          type: object
                        matchLabelKeys:
                          description: |-
                            MatchLabelKeys is a set of pod label keys to select the pods over which spreading will be calculated. The keys are used to lookup values from the incoming pod labels, those key-value labels are ANDed with labelSelector to select the group of existing pods over which spreading will be calculated for the incoming pod. The same key is forbidden to exist in both MatchLabelKeys and LabelSelector. MatchLabelKeys cannot be set when LabelSelector isn't set. Keys that don't exist in the incoming pod labels will be ignored. A null or empty list means only match against labelSelector.

                            This is a beta field and requires the MatchLabelKeysInPodTopologySpread feature gate to be enabled (enabled by default).
                          items:
                            type: string
                          type: array
                        maxSkew:
                          description: 'MaxSkew describes the degree to which pods may be unevenly distributed. When `whenUnsatisfiable=DoNotSchedule`, it is the maximum permitted difference between the number of matching pods in the target topology and the global minimum. The global minimum is the minimum number of matching pods in an eligible domain or zero if the number of eligible domains is less than MinDomains. For example, in a 3-zone cluster, MaxSkew is set to 1, and pods with the same labelSelector spread as 2/2/1: In this case, the global minimum is 1. | zone1 | zone2 | zone3 | |  P P  |  P P  |   P   | - if MaxSkew is 1, incoming pod can only be scheduled to zone3 to become 2/2/2; scheduling it onto zone1(zone2) would make the ActualSkew(3-1) on zone1(zone2) violate MaxSkew(1). - if MaxSkew is 2, incoming pod can be scheduled onto any zone. When `whenUnsatisfiable=ScheduleAnyway`, it is used to give higher precedence to topologies that satisfy it. It''s a required field. Default value is 1 and 0 is not allowed.'
                          format: int32
                          type: integer
                        minDomains:
                          description: |-
                            MinDomains indicates a minimum number of eligible domains. When the number of eligible domains with matching topology keys is less than minDomains, Pod Topology Spread treats "global minimum" as 0, and then the calculation of Skew is performed. And when the number of eligible domains with matching topology keys equals or greater than minDomains, this value has no effect on scheduling. As a result, when the number of eligible domains is less than minDomains, scheduler won't schedule more than maxSkew Pods to those domains. If value is nil, the constraint behaves as if MinDomains is equal to 1. Valid values are integers greater than 0. When value is not nil, WhenUnsatisfiable must be DoNotSchedule.

                            For example, in a 3-zone cluster, MaxSkew is set to 2, MinDomains is set to 5 and pods with the same labelSelector spread as 2/2/2: | zone1 | zone2 | zone3 | |  P P  |  P P  |  P P  | The number of domains is less than 5(MinDomains), so "global minimum" is treated as 0. In this situation, new pod with the same labelSelector cannot be scheduled, because computed skew will be 3(3 - 0) if new Pod is scheduled to any of the three zones, it will violate MaxSkew.
                          format: int32
                          type: integer
                        nodeAffinityPolicy:
                          description: |-
                            NodeAffinityPolicy indicates how we will treat Pod's nodeAffinity/nodeSelector when calculating pod topology spread skew. Options are: - Honor: only nodes matching nodeAffinity/nodeSelector are included in the calculations. - Ignore: nodeAffinity/nodeSelector are ignored. All nodes are included in the calculations.

                            If this value is nil, the behavior is equivalent to the Honor policy.
                          type: string
                        nodeTaintsPolicy:
                          description: |-
                            NodeTaintsPolicy indicates how we will treat node taints when calculating pod topology spread skew. Options are: - Honor: nodes without taints, along with tainted nodes for which the incoming pod has a toleration, are included. - Ignore: node taints are ignored. All nodes are included.

                            If this value is nil, the behavior is equivalent to the Ignore policy.
                          type: string
                        topologyKey:
                          description: TopologyKey is the key of node labels. Nodes that have a label with this key and identical values are considered to be in the same topology. We consider each <key, value> as a "bucket", and try to put balanced number of pods into each bucket. We define a domain as a particular instance of a topology. Also, we define an eligible domain as a domain whose nodes meet the requirements of nodeAffinityPolicy and nodeTaintsPolicy. e.g. If TopologyKey is "kubernetes.io/hostname", each Node is a domain of that topology. And, if TopologyKey is "topology.kubernetes.io/zone", each zone is a domain of that topology. It's a required field.
                          type: string
                        whenUnsatisfiable:
                          description: |-
                            WhenUnsatisfiable indicates how to deal with a pod if it doesn't satisfy the spread constraint. - DoNotSchedule (default) tells the scheduler not to schedule it. - ScheduleAnyway tells the scheduler to schedule the pod in any location,
                              but giving higher precedence to topologies that would help reduce the
                              skew.
                            A constraint is considered "Unsatisfiable" for an incoming pod if and only if every possible node assignment for that pod would violate "MaxSkew" on some topology. For example, in a 3-zone cluster, MaxSkew is set to 1, and pods with the same labelSelector spread as 3/1/1: | zone1 | zone2 | zone3 | | P P P |   P   |   P   | If WhenUnsatisfiable is set to DoNotSchedule, incoming pod can only be scheduled to zone2(zone3) to become 3/2/1(3/1/2) as ActualSkew(2-1) on zone2(zone3) satisfies MaxSkew(1). In other words, the cluster can still be imbalanced, but scheduler won't make it *more* imbalanced. It's a required field.
                          type: string
                      required:
                      - maxSkew
                      - topologyKey
                      - whenUnsatisfiable
                      type: object
                    maxItems: 8
                    type: array
                type: object
              scrub:
                default:
                  interval: 7d
                description: Regular checks of all copies.
                properties:
                  interval:
                    default: 7d
                    description: Each member reads all its copies within this time, and replaces the damaged ones. At least 2s.
                    maxLength: 24
                    minLength: 2
                    pattern: ^([0-9]{1,3}(\.[0-9]{1,3})? ?[dD] ?)?(([0-9]{1,6}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){0,4}$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration in s, m, h and d, like 30s, 12h or 7d
                      rule: self.matches('^([0-9]{1,3}([.][0-9]{1,3})? ?[dD] ?)?(([0-9]{1,6}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){0,4}$')
                    - message: scrub.interval must be at least 2s
                      rule: 'self.matches(''[dD]'') ? self.matches(''[1-9][0-9.]* ?[dD]'') : duration(self.lowerAscii().replace('' '', '''')) >= duration(''2s'')'
                type: object
              securityContext:
                default: {}
                description: 'User and groups of all pods. Default: the user of the image; on OpenShift, the IDs that it assigns. Immutable.'
                properties:
                  fsGroup:
                    description: 'The group that owns the volumes. Default: the same number as the user.'
                    format: int64
                    maximum: 2147483647.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  runAsGroup:
                    description: 'Default: the same number as the user.'
                    format: int64
                    maximum: 2147483647.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  runAsUser:
                    description: Any user ID except 0. The images do not need to know it.
                    format: int64
                    maximum: 2147483647.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                type: object
                x-kubernetes-validations:
                - message: 'securityContext is immutable: the files on the volumes belong to its user'
                  rule: self == oldSelf
              service:
                description: The Service for clients, `NAME`.
                nullable: true
                properties:
                  metadata:
                    description: Extra labels and annotations.
                    nullable: true
                    properties:
                      annotations:
                        additionalProperties:
                          maxLength: 4096
                          type: string
                        description: Annotations to add.
                        maxProperties: 32
                        type: object
                      labels:
                        additionalProperties:
                          maxLength: 63
                          type: string
                        description: Labels to add.
                        maxProperties: 32
                        type: object
                    type: object
                  type:
                    default: ClusterIP
                    description: One of ClusterIP, NodePort, LoadBalancer, in any case.
                    maxLength: 32
                    type: string
                    x-kubernetes-validations:
                    - message: 'Unsupported value: must be one of ClusterIP, NodePort, LoadBalancer'
                      rule: self.lowerAscii() in ['clusterip', 'nodeport', 'loadbalancer']
                type: object
              serviceAccountName:
                description: ServiceAccount of all pods. Without keys in a Secret, backups use its cloud role.
                maxLength: 253
                minLength: 1
                nullable: true
                type: string
              storage:
                default:
                  size: 5Gi
                description: The volume of each member. Without this field, its size is `5Gi`.
                properties:
                  maxSize:
                    description: |-
                      If set, volumes that are 80 % full grow by a quarter or more, up to this size. The StorageClass must allow
                      expansion. Not for a SyncCluster.
                    maxLength: 24
                    nullable: true
                    pattern: ^([0-9]{1,12}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([kKMgGtT]?[bB]?|[kKmMgGtT][iI][bB]?|m[bB])$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a size like 512Mi, 1.5Gi, 256MiB or 2G
                      rule: self.matches('^([0-9]{1,12}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([kKMgGtT]?[bB]?|[kKmMgGtT][iI][bB]?|m[bB])$')
                  size:
                    default: 1Gi
                    description: |-
                      Size of each member's volume, at least `64Mi`, and `512Mi` for a database.
                      Can be increased if the StorageClass allows expansion, never decreased.
                    maxLength: 24
                    pattern: ^([0-9]{1,12}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([kKMgGtT]?[bB]?|[kKmMgGtT][iI][bB]?|m[bB])$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a size like 512Mi, 1.5Gi, 256MiB or 2G
                      rule: self.matches('^([0-9]{1,12}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([kKMgGtT]?[bB]?|[kKmMgGtT][iI][bB]?|m[bB])$')
                  storageClassName:
                    description: |-
                      StorageClass of the volumes. Default: the cluster's default class. A change applies to new claims:
                      `kubectl quartet replace-volume` moves a member to it.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                type: object
                x-kubernetes-validations:
                - message: storage.size must be at least 64Mi
                  rule: quantity(self.size.upperAscii().replace(' ', '').replace('B', '').replace('I', 'i').replace('K', 'k').replace('ki', 'Ki')).compareTo(quantity('64Mi')) >= 0
                - message: storage.maxSize must be at least storage.size
                  rule: '!has(self.maxSize) || !self.maxSize.matches(''^([0-9]{1,12}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([kKMgGtT]?[bB]?|[kKmMgGtT][iI][bB]?|m[bB])$'') || quantity(self.maxSize.upperAscii().replace('' '', '''').replace(''B'', '''').replace(''I'', ''i'').replace(''K'', ''k'').replace(''ki'', ''Ki'')).compareTo(quantity(self.size.upperAscii().replace('' '', '''').replace(''B'', '''').replace(''I'', ''i'').replace(''K'', ''k'').replace(''ki'', ''Ki''))) >= 0'
              tls:
                default:
                  enabled: true
                  required: false
                description: Encryption, with certificates that the operator issues and renews.
                properties:
                  enabled:
                    default: true
                    description: |-
                      If true, members use mutual TLS, and clients can use TLS on the same ports. The CA is `ca.crt` in the Secret `NAME-ca`.
                      If false, only the NetworkPolicy keeps other pods from acting as members.
                    type: boolean
                  required:
                    default: false
                    description: If true, clients without TLS are refused. Open connections to a database stay.
                    type: boolean
                  secretName:
                    description: 'A Secret with `tls.crt`, `tls.key` and optionally `ca.crt`: the certificate that clients see.'
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                type: object
                x-kubernetes-validations:
                - message: 'tls.required needs tls.enabled: true'
                  rule: self.enabled || !self.required
                - message: 'tls.secretName needs tls.enabled: true'
                  rule: self.enabled || !has(self.secretName)
              updates:
                description: Restarts that a new version of the operator causes.
                nullable: true
                properties:
                  window:
                    description: 'When such restarts may begin. Default: at any time.'
                    nullable: true
                    properties:
                      duration:
                        description: How long it stays open, at least `1m`.
                        maxLength: 24
                        pattern: ^(([0-9]{1,8}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){1,4}$
                        type: string
                        x-kubernetes-validations:
                        - message: must be a duration in ms, s, m and h, like 500ms, 1.5s, 1m30s or 24h
                          rule: self.matches('^(([0-9]{1,8}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){1,4}$')
                      schedule:
                        description: 'When the window opens: five fields as in cron, in UTC, such as `0 2 * * 6`.'
                        maxLength: 128
                        minLength: 1
                        type: string
                    required:
                    - duration
                    - schedule
                    type: object
                type: object
            type: object
            x-kubernetes-validations:
            - message: hibernated cannot change while paused is true; set paused to false first
              rule: '!self.paused || self.hibernated == oldSelf.hibernated'
            - message: restore can be set only when the resource is created; create a new resource
              rule: '!has(self.restore) || has(oldSelf.restore)'
            - message: backup.fullEvery is supported only by a ShardedDatabase
              rule: '!has(self.backup) || !has(self.backup.fullEvery)'
            - message: restore.follow is supported only by a ShardedDatabase
              rule: '!has(self.restore) || !has(self.restore.follow)'
            - message: 'copies must not exceed replicas: each copy of a file is on another member'
              rule: '!has(self.copies) || self.copies <= self.replicas'
          status:
            default:
              conditions:
              - lastTransitionTime: 1970-01-01T00:00:00Z
                message: Not checked yet.
                reason: Unobserved
                status: Unknown
                type: Accepted
              - lastTransitionTime: 1970-01-01T00:00:00Z
                message: Not checked yet.
                reason: Unobserved
                status: Unknown
                type: Progressing
              - lastTransitionTime: 1970-01-01T00:00:00Z
                message: Not checked yet.
                reason: Unobserved
                status: Unknown
                type: Available
              - lastTransitionTime: 1970-01-01T00:00:00Z
                message: Not checked yet.
                reason: Unobserved
                status: Unknown
                type: Degraded
              - lastTransitionTime: 1970-01-01T00:00:00Z
                message: Not checked yet.
                reason: Unobserved
                status: Unknown
                type: Ready
              - lastTransitionTime: 1970-01-01T00:00:00Z
                message: Not checked yet.
                reason: Unobserved
                status: Unknown
                type: LeaderElected
              - lastTransitionTime: 1970-01-01T00:00:00Z
                message: Not checked yet.
                reason: Unobserved
                status: Unknown
                type: MembershipStable
              - lastTransitionTime: 1970-01-01T00:00:00Z
                message: Not checked yet.
                reason: Unobserved
                status: Unknown
                type: FullyReplicated
            description: State of the cluster. It does not change while the cluster is idle.
            nullable: true
            properties:
              backups:
                description: The backups that can be restored, newest first. Of more than 1,000, the newest ones and the oldest.
                items:
                  properties:
                    base:
                      description: 'ShardedDatabase: the full backup that this differential backup needs. Absent for a full backup.'
                      nullable: true
                      type: string
                    bytes:
                      description: What this backup added to the bucket.
                      format: int64
                      type: integer
                    completedAt:
                      description: When it was complete.
                      format: date-time
                      type: string
                    name:
                      description: The value for `restore.backup`.
                      type: string
                    restorableUntil:
                      description: |-
                        Only if the archive after this backup has lost an object: the times between this one and the end of the next
                        backup cannot be restored.
                      format: date-time
                      nullable: true
                      type: string
                    startedAt:
                      description: When the backup began.
                      format: date-time
                      type: string
                    verified:
                      description: When its data was read back and checked. Absent until then.
                      format: date-time
                      nullable: true
                      type: string
                  required:
                  - bytes
                  - completedAt
                  - name
                  - startedAt
                  type: object
                type: array
              clusterId:
                description: ID of the cluster. While it is set, no other cluster is created in its place.
                nullable: true
                type: string
              conditions:
                description: The health of the resource. `Ready` sums it up.
                items:
                  description: Condition contains details for one aspect of the current state of this API Resource.
                  properties:
                    lastTransitionTime:
                      description: lastTransitionTime is the last time the condition transitioned from one status to another. This should be when the underlying condition changed.  If that is not known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: message is a human readable message indicating details about the transition. This may be an empty string.
                      type: string
                    observedGeneration:
                      description: observedGeneration represents the .metadata.generation that the condition was set based upon. For instance, if .metadata.generation is currently 12, but the .status.conditions[x].observedGeneration is 9, the condition is out of date with respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: reason contains a programmatic identifier indicating the reason for the condition's last transition. Producers of specific condition types may define expected values and meanings for this field, and whether the values are considered a guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                maxItems: 32
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              copies:
                description: The number of copies that the files have got. It follows a higher `spec.copies` when those are made.
                format: int32
                nullable: true
                type: integer
              lastBackupAttempt:
                description: The backup that was started last.
                nullable: true
                properties:
                  endedAt:
                    description: Absent while it runs.
                    format: date-time
                    nullable: true
                    type: string
                  error:
                    description: Why the last of them failed.
                    nullable: true
                    type: string
                  failures:
                    default: 0
                    description: Failed attempts since the last complete backup.
                    format: int32
                    type: integer
                  member:
                    description: Ordinal of the member that takes it.
                    format: int32
                    type: integer
                  name:
                    description: Name of the backup. `backups` lists it when it is complete.
                    type: string
                  request:
                    description: The value that the annotation `quartet.dev/backup` had.
                    nullable: true
                    type: string
                  revision:
                    description: Identifies the settings that it used.
                    type: string
                required:
                - member
                - name
                - revision
                type: object
              leader:
                description: 'Member that leads the naming service: `files-1`.'
                nullable: true
                type: string
              memberSummary:
                description: 'Ready members of all members: `3/3`.'
                nullable: true
                type: string
              members:
                description: What each member reports.
                items:
                  properties:
                    host:
                      description: Node that the pod runs on.
                      nullable: true
                      type: string
                    incarnation:
                      description: ID of the member's volume. An emptied volume gets a new one.
                      nullable: true
                      type: string
                    lastFailure:
                      description: The member's last crash, failed start or outage. It stays when the member has recovered.
                      nullable: true
                      properties:
                        at:
                          description: When it happened.
                          format: date-time
                          type: string
                        message:
                          description: What happened.
                          type: string
                      required:
                      - at
                      - message
                      type: object
                    name:
                      description: 'Name of the pod: `files-0`.'
                      type: string
                    node:
                      description: 'Name in the HTTP interface: `node-1`.'
                      type: string
                    ordinal:
                      description: The number at the end of the pod's name.
                      format: int32
                      type: integer
                    position:
                      description: 'While there is no quorum: the value for `recovery.bootstrapFrom`, if the member has data.'
                      nullable: true
                      type: string
                    role:
                      description: All roles do the same work.
                      enum:
                      - MAIN
                      - REPLICA
                      - BACKUP
                      type: string
                    state:
                      description: What the member is doing.
                      enum:
                      - Serving
                      - Leaving
                      - Joining
                      - Empty
                      - Outside
                      - Blocked
                      - Unreachable
                      type: string
                    version:
                      description: Version of Quartet that the member runs.
                      nullable: true
                      type: string
                    voter:
                      default: false
                      description: Whether it votes in the naming service. At most five members do.
                      type: boolean
                    zone:
                      description: Zone of the node that the pod runs on.
                      nullable: true
                      type: string
                  required:
                  - name
                  - node
                  - ordinal
                  - role
                  - state
                  type: object
                maxItems: 32
                type: array
              observedGeneration:
                description: Generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              open:
                description: True while the members need no token from clients. The resource then stays open until its spec has `auth`.
                type: boolean
              operation:
                description: The current operation.
                nullable: true
                properties:
                  cluster:
                    description: ID of the new cluster.
                    nullable: true
                    type: string
                  from:
                    description: Number of members before the operation.
                    format: int32
                    nullable: true
                    type: integer
                  id:
                    description: ID of this operation.
                    type: string
                  kind:
                    description: What the operation does.
                    enum:
                    - Found
                    - Replace
                    - Grow
                    - Shrink
                    - Demote
                    - Reset
                    - Restart
                    - Recover
                    type: string
                  members:
                    description: The members that the operation concerns.
                    items:
                      description: A member that an operation concerns, as it was when the operation was recorded.
                      properties:
                        incarnation:
                          description: ID of the member's volume.
                          nullable: true
                          type: string
                        ordinal:
                          description: The number at the end of the pod's name.
                          format: int32
                          type: integer
                        uid:
                          description: UID of the pod or volume that is to be deleted.
                          nullable: true
                          type: string
                      required:
                      - ordinal
                      type: object
                    maxItems: 32
                    type: array
                  startedAt:
                    description: When the operation began.
                    format: date-time
                    nullable: true
                    type: string
                  to:
                    description: Number of members after the operation.
                    format: int32
                    nullable: true
                    type: integer
                required:
                - id
                - kind
                type: object
              outages:
                description: What is out of service now. The events about its beginning and its end are made from this.
                items:
                  properties:
                    cause:
                      description: Absent in the first ten seconds. For a primary, absent if it has left as planned.
                      nullable: true
                      type: string
                    of:
                      description: 'What is missing: the service for clients, a member, or a primary.'
                      enum:
                      - Service
                      - Member
                      - Primary
                      type: string
                    pod:
                      description: The member, or the last primary.
                      nullable: true
                      type: string
                    since:
                      description: When the operator noticed it.
                      format: date-time
                      type: string
                  required:
                  - of
                  - since
                  type: object
                type: array
              problem:
                description: The reason of the condition `Degraded`, while that is True.
                type: string
              progress:
                description: Long work that runs now. Its amounts are updated twice a minute.
                items:
                  properties:
                    bytes:
                      description: How much is done, if that is known.
                      format: int64
                      nullable: true
                      type: integer
                    pod:
                      description: Name of the pod.
                      type: string
                    startedAt:
                      description: When this attempt began.
                      format: date-time
                      type: string
                    task:
                      description: What the pod does.
                      enum:
                      - Backup
                      - Restore
                      - Replay
                      - Copy
                      type: string
                    totalBytes:
                      description: An estimate of the whole, if there is one.
                      format: int64
                      nullable: true
                      type: integer
                    updatedAt:
                      description: When this entry last changed.
                      format: date-time
                      type: string
                  required:
                  - pod
                  - startedAt
                  - task
                  - updatedAt
                  type: object
                type: array
              readyReplicas:
                default: 0
                description: Number of members that are ready.
                format: int32
                type: integer
              recovery:
                description: The last use of `recovery.bootstrapFrom`.
                nullable: true
                properties:
                  clusterId:
                    description: ID of the cluster after the recovery.
                    type: string
                  formerClusterId:
                    description: ID of the cluster that the member's data belonged to.
                    type: string
                  lastEntries:
                    description: Where the member's logs ended, by Raft group. Members with later entries do not rejoin by themselves.
                    items:
                      description: Ordered as Raft compares logs.
                      properties:
                        index:
                          description: Index of the last entry in the log.
                          format: int64
                          type: integer
                        term:
                          description: Raft term of the last entry.
                          format: int64
                          type: integer
                      required:
                      - index
                      - term
                      type: object
                    maxItems: 64
                    type: array
                  member:
                    description: The pod whose data the cluster continued from.
                    type: string
                  message:
                    description: What may be missing.
                    type: string
                  position:
                    description: The position of that data.
                    type: string
                  startedAt:
                    description: When the recovery began.
                    format: date-time
                    type: string
                required:
                - clusterId
                - formerClusterId
                - lastEntries
                - member
                - message
                - position
                - startedAt
                type: object
              refill:
                description: |-
                  Present while replaced volumes receive their copies, or the files get more copies. Evictions, restarts and the removal
                  of members wait for that.
                nullable: true
                properties:
                  copiesLeft:
                    description: The lowest number of missing copies so far. Absent until the members have joined.
                    format: int64
                    nullable: true
                    type: integer
                  growingTo:
                    description: The new number of copies of each file, if it has increased.
                    format: int32
                    nullable: true
                    type: integer
                  members:
                    default: []
                    description: The pods that receive copies.
                    items:
                      type: string
                    maxItems: 32
                    type: array
                  progressedAt:
                    description: When copies last arrived. Absent while a pod is not ready, unless the cluster grows from a single copy.
                    format: date-time
                    nullable: true
                    type: string
                  startedAt:
                    description: When the last of the volumes was found to be new, or the number of copies increased.
                    format: date-time
                    nullable: true
                    type: string
                  stuck:
                    default: false
                    description: No copy has arrived for 30 minutes, so nothing waits any longer.
                    type: boolean
                type: object
              replicas:
                default: 0
                description: Number of pods.
                format: int32
                type: integer
              restorableUntil:
                description: 'GaleraCluster and ShardedDatabase: the latest time that can be restored.'
                format: date-time
                nullable: true
                type: string
              restore:
                description: Recorded before any volume is created.
                nullable: true
                properties:
                  backup:
                    description: The backup that was chosen. It does not change afterwards.
                    nullable: true
                    type: string
                  chosenAt:
                    description: When the operator chose the backup.
                    format: date-time
                    nullable: true
                    type: string
                  completedAt:
                    description: When all data was restored.
                    format: date-time
                    nullable: true
                    type: string
                  highestReplayedUntil:
                    description: 'Of a standby: the highest `replayedUntil` so far. After the loss of volumes, a promotion waits until it is reached again.'
                    format: date-time
                    nullable: true
                    type: string
                  point:
                    description: |-
                      GaleraCluster and ShardedDatabase: the time whose data is restored. With one shard, this is `spec.restore.time`.
                      Otherwise it is the restore point that was chosen.
                    nullable: true
                    type: string
                  promotedAt:
                    description: When the promotion of the standby began.
                    format: date-time
                    nullable: true
                    type: string
                  replayedUntil:
                    description: 'Of a standby: the time in the source''s history that a promotion would reach, or has reached.'
                    format: date-time
                    nullable: true
                    type: string
                  standby:
                    description: True if the resource was created as a standby.
                    type: boolean
                  startedAt:
                    description: When the restore began.
                    format: date-time
                    type: string
                required:
                - startedAt
                type: object
              selector:
                description: Label selector of the pods, for the scale subresource.
                nullable: true
                type: string
              tls:
                description: Absent while TLS is off.
                nullable: true
                properties:
                  ca:
                    description: The CAs for clients, as in the Secret `NAME-ca`. Absent until all members accept TLS.
                    nullable: true
                    type: string
                  expiresAt:
                    description: When the certificate that clients see expires.
                    format: date-time
                    nullable: true
                    type: string
                  mode:
                    description: '`enabled` or `required`; `accept` or `connect` while TLS is being turned on or off.'
                    type: string
                required:
                - mode
                type: object
              version:
                description: Version of the members. During an upgrade, the oldest one.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: StorageCluster
        type: object
        x-kubernetes-validations:
        - message: metadata.name must have at most 40 characters, because it is part of other names
          rule: self.metadata.name.size() <= 40
        - message: 'metadata.name must be a DNS label: lower-case letters, digits and ''-'', beginning with a letter'
          rule: self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
        - message: 'storage.size may not shrink: only the current value or a larger one is allowed (1GB is less than 1Gi)'
          rule: quantity(self.spec.storage.size.upperAscii().replace(' ', '').replace('B', '').replace('I', 'i').replace('K', 'k').replace('ki', 'Ki')).compareTo(quantity(oldSelf.spec.storage.size.upperAscii().replace(' ', '').replace('B', '').replace('I', 'i').replace('K', 'k').replace('ki', 'Ki'))) >= 0 || (has(oldSelf.status) && has(oldSelf.status.conditions) && oldSelf.status.conditions.exists(c, c.type == 'Accepted' && c.status == 'False')) || (has(oldSelf.status) && has(oldSelf.status.conditions) && oldSelf.status.conditions.exists(c, c.reason == 'ResizingVolumes'))
        - message: restore.backup and restore.time cannot change after the backup was chosen; delete this resource and its volumes, and create it again
          rule: '!has(oldSelf.status) || !has(oldSelf.status.restore) || !has(oldSelf.status.restore.backup) || has(oldSelf.status.restore.standby) || has(oldSelf.status.restore.completedAt) || !has(self.spec.restore) || !has(oldSelf.spec.restore) || (self.spec.restore.backup == oldSelf.spec.restore.backup && (has(self.spec.restore.time) ? has(oldSelf.spec.restore.time) && self.spec.restore.time == oldSelf.spec.restore.time : !has(oldSelf.spec.restore.time)))'
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.replicas
        statusReplicasPath: .status.replicas
      status: {}
