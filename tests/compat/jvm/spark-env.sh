# For `conf/spark-env.sh` of Spark 3.5 on agents that run drivers for the dispatcher. The dispatcher starts them with `--driver-cores 1.0`,
# which Spark itself rejects. This file rewrites the arguments of the script that sources it.
arguments=()
for argument; do
    [ "${previous-}" = --driver-cores ] && argument=${argument%.0}
    arguments+=("$argument")
    previous=$argument
done
set -- "${arguments[@]}"
unset arguments argument previous
