# The image of `web` and `api`.
image: shop:1
webReplicas: 1
# The Secret that the pods of `web` and `api` read.
secretName: orders
databaseImage: barque-test/postgres:1
# Whether the database has a replicated volume, on the nodes that are tainted for it.
replicated: false
