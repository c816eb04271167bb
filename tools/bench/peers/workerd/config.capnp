# The benchmark supplies the socket's address and the path of the directory `storage` on the command line.

using Workerd = import "/workerd/workerd.capnp";

const config :Workerd.Config = (
  services = [
    (name = "main", worker = .objects),
    (name = "storage", disk = (writable = true)),
    # Replaces the default service of this name, so that the worker can reach no network.
    (name = "internet", network = (allow = [])),
  ],
  sockets = [(name = "http", http = (), service = "main")],
);

const objects :Workerd.Worker = (
  modules = [(name = "objects.js", esModule = embed "objects.js")],
  compatibilityDate = "2026-01-01",
  durableObjectNamespaces = [
    # Objects would be evicted after 10 s, such as while Granary has its turn, and the next run would measure reloading.
    (className = "Counter", uniqueKey = "counter", enableSql = true, preventEviction = true),
    (className = "Room", uniqueKey = "room", enableSql = true),
  ],
  durableObjectStorage = (localDisk = "storage"),
  bindings = [
    (name = "COUNTER", durableObjectNamespace = "Counter"),
    (name = "ROOM", durableObjectNamespace = "Room"),
  ],
);
