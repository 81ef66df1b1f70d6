# The client of `cluster.rs` for Bash. Source it, and call `cluster_close` on exit. Needs jq.
cluster_script=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)/cluster

# cluster_open PATH-OF-MESOS [OPTION...]: replaces the previous cluster.
cluster_open() {
    cluster_close
    coproc CLUSTER { exec "$cluster_script" "$@"; }
    read -r -u "${CLUSTER[0]}" cluster_description
}

# cluster_field FILTER: prints a part of the description, such as `.address`.
cluster_field() { jq -er "$1" <<<"$cluster_description"; }

# cluster REQUEST...: leaves the answer in $REPLY.
cluster() {
    local IFS=$'\t'
    [ -n "${CLUSTER_PID-}" ] && echo "$*" >&"${CLUSTER[1]}" && read -r -u "${CLUSTER[0]}"
}

# cluster_stop ROLE MACHINE SIGNAL
cluster_stop() { cluster signal "$@" && cluster wait "$1" "$2"; }

cluster_close() {
    local pid=${CLUSTER_PID-} requests=${CLUSTER[1]-}
    [ -n "$pid" ] || return 0
    exec {requests}>&-
    wait "$pid"
}
