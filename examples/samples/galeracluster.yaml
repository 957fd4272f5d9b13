apiVersion: quartet.dev/v1alpha1
kind: GaleraCluster
metadata:
  name: shop
spec:
  replicas: 3
  version: "10.11"
  storage:
    size: 2Gi
  proxy:
    replicas: 2
  databases:
    - name: beauty
      initSql: |
        CREATE TABLE IF NOT EXISTS products (
          id INT UNSIGNED AUTO_INCREMENT PRIMARY KEY,
          name VARCHAR(64) NOT NULL,
          price DECIMAL(10,2) NOT NULL,
          stock INT NOT NULL,
          created_at TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP
        );
  users:
    - name: app
      database: beauty
