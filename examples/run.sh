#!/usr/bin/env bash
# run.sh NAME [FLAG...] runs three replicas of an example until Ctrl-C. They use DISTLOCK_SERVER or,
# without it, a throw-away Redis. The names leader, cron and orders all start examples/service, and
# suggest what to try with that part of it.
set -euo pipefail

name=${1:?usage: run.sh leader|cron|orders|gocron [FLAG...]}
shift
case $name in
leader | cron | orders | service) folder=service ;;
gocron | cron/gocron) folder=gocron ;;
*) echo "there is no example $name; choose leader, cron, orders or gocron" >&2; exit 2 ;;
esac
dir=$(mktemp -d)
program=$dir/$folder
redis= replicas= labels= # pids

signal() { kill "$@" 2>/dev/null; }

# await NAME waits for the processes in that variable, and removes each one that has ended. It
# polls, since bash's wait can hang after a signal has interrupted it.
await() {
	local pid alive
	while [[ -n ${!1} ]]; do
		sleep 0.1
		alive=
		for pid in ${!1}; do
			if signal -0 "$pid"; then alive+=" $pid"; fi
		done
		printf -v "$1" %s "$alive"
	done
}

cleanup() {
	set +e
	trap '' PIPE HUP TERM
	trap 'signal -KILL $replicas' INT
	# The replicas end first, since they release their locks. A frozen one has to wake up for that.
	signal -TERM $replicas
	signal -CONT $replicas
	await replicas
	signal -KILL $redis
	await redis
	await labels
	rm -rf -- "$dir"
}
trap cleanup EXIT
trap 'exit 0' INT # the usual way to end
trap 'exit 143' TERM HUP PIPE

# start NAME COMMAND... starts a process, and adds its pid to the variable NAME. The
# process gets its own group, so that Ctrl-C reaches only this script.
start() {
	set -m
	"${@:2}" &
	printf -v "$1" %s "${!1:+${!1} }$!"
	disown
	set +m
}

into() { exec "${@:2}" </dev/null >"$1" 2>&1; }
label() { while IFS= read -r line; do printf '%s %s\n' "$2" "$line"; done <"$1"; }

# start_redis fails if Redis ends before it is ready, as it does if the port is taken.
start_redis() {
	: >"$dir/redis.log"
	start redis into "$dir/redis.log" redis-server --bind 127.0.0.1 --port "$1" --save '' --dir "$dir"
	until grep -q 'Ready to accept connections' "$dir/redis.log"; do
		signal -0 "$redis" || { redis=; return 1; }
		sleep 0.05
	done
}

echo "building examples/$folder"
"${GO:-go}" build -C "$(dirname "$0")/$folder" -o "$program" .

if [[ -n ${DISTLOCK_SERVER:-} ]]; then
	echo "using DISTLOCK_SERVER; the TTL is 30s unless the URL sets one"
else
	for _ in {1..10}; do
		port=$((20000 + RANDOM % 10000))
		if start_redis "$port"; then break; fi
	done
	if [[ -z $redis ]]; then cat "$dir/redis.log" >&2; exit 1; fi
	export DISTLOCK_SERVER="redis://127.0.0.1:$port?ttl=3s"
	echo "started Redis, pid $redis: DISTLOCK_SERVER=$DISTLOCK_SERVER"
fi

echo
case $name in
orders | service)
	echo 'Try these in another terminal. Each replica logs its URL, and the orders are 1 to 100.'
	echo '  curl -i -X POST URL/orders/1/pay   pays in 5 s; meanwhile, any replica answers 409 for this order'
	echo 'And these during a payment, with the PID of the replica that has logged "charging":'
	echo '  kill -STOP PID   freezes it: after the TTL, another replica can pay the order'
	echo '  kill -CONT PID   wakes it up: if another replica has taken over, it writes nothing and answers 503'
	echo '  kill -TERM PID   shuts it down: it finishes the payment first'
	;;
*)
	if [[ $name == leader ]]; then event='committed a batch'; else event='started the report'; fi
	echo "Try these in another terminal, with the PID of the replica that has $event last:"
	echo '  kill -STOP PID   freezes it: another replica takes over after the TTL'
	echo '  kill -CONT PID   wakes it up: it has lost its lock, and does no more work under it'
	echo '  kill -KILL PID   crashes it: another replica takes over after the TTL'
	echo '  kill -TERM PID   shuts it down: another replica takes over at once'
	;;
esac
if [[ $name == *cron ]]; then
	echo 'The job starts every 10 s and takes 5 s. A replica that takes over runs it from the start.'
fi
if [[ $folder == service ]]; then
	set -- -listen 127.0.0.1:0 -db "$dir/service.db" "$@"
	echo 'Each replica also answers GET /leader, /readyz, /livez and /metrics at the URL that it logs.'
fi
if [[ -n $redis && $folder == service ]]; then
	echo "For an outage, freeze Redis with kill -STOP $redis: requests that need it get 503 until kill -CONT $redis."
fi
echo 'Ctrl-C shuts everything down. A second one does not wait for running work.'
echo

for i in 1 2 3; do
	mkfifo "$dir/$i.out"
	start replicas into "$dir/$i.out" "$program" "$@"
	start labels label "$dir/$i.out" "[replica $i, pid $!]"
done

await replicas
await labels
echo 'all replicas have ended' >&2
exit 1
