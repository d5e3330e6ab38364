apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
# The host names that you pass to `skylark config init --peers` contain this namespace.
namespace: skylark
resources: [broker.yaml]
images:
  # Replace this with the image that you built and pushed.
  - {name: skylark, newName: registry.example.org/skylark, newTag: 0.2.0}
