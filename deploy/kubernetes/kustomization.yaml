apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
# The certificate must be valid for this namespace. Pass another one to create-secrets.sh.
namespace: skylark
resources: [namesrv.yaml, broker.yaml]
images:
  # Replace this with the image that you built and pushed.
  - {name: skylark, newName: registry.example.org/skylark, newTag: 0.2.0}
