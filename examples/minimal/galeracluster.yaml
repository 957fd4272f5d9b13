# One member and one proxy, for trying things out. The Secret shop-user-app has the connection data.
apiVersion: quartet.dev/v1alpha1
kind: GaleraCluster
metadata:
  name: shop
spec:
  replicas: 1
  proxy: {replicas: 1}
  databases: [{name: app}]
  users: [{name: app, database: app}]
