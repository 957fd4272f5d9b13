# Values with which the chart renders the same objects every time, also without access to the cluster. Create the Secret first:
#   kubectl -n quartet-system create secret generic quartet-console-login \
#     --from-literal=token="$(openssl rand -hex 16)" --from-literal=key="$(openssl rand -hex 32)"
console:
  existingSecret: quartet-console-login
