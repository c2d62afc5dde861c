# A small object that train.sh writes many times. It replaces the words in capitals.
apiVersion: v1
kind: ConfigMap
metadata:
  name: setting-NUMBER
  labels: {kind: setting}
data:
  owner: shop
  settings.ini: |
    [cache]
    entries = NUMBER
    release = RELEASE
