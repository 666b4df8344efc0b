#!/usr/bin/env bash
# Shows what it costs a client when the active balancer is stopped, killed,
# paused, or cut off:
#
#   deploy/demo/failover.sh docker [STEP…]      the site of deploy/docker/compose.yaml
#   deploy/demo/failover.sh vagrant [STEP…]     the Vagrantfile's machines
#   vagrant ssh client -c 'failover [STEP…]'    the same on a host without bash; the logs stay in the client
#
# The site must be up. Steps are stop, kill, pause and disconnect; without any,
# all of them. After each step everything is as it was. What each step leaves to
# read is written to logs/STEP: every container's (machine's) log, the members,
# the backends, a rendered template, and what runs; logs/client has every request
# (a line: begin, end, status; seconds). LOGS names another folder, COMPOSE
# another Compose than "docker compose", COMPOSE_PROJECT_NAME another project.

# macOS has bash 3, so use no associative arrays or negative indexes, and expand no empty array.
set -euo pipefail
cd "$(dirname "$0")/../.."
logs=${LOGS:-logs}
interval=10 # ms between the client's requests; they must leave a busy host time for the site
patience=60 # seconds to wait for the site

usage() { sed -n '2,14s/^# \{0,1\}//p' deploy/demo/failover.sh >&2 && exit 2; }
fail() { printf 'failover: %s\n' "$*" >&2 && exit 1; }
say() { printf '%s  %s\n' "$(date +%T)" "$*"; }

case ${1:-} in
docker | vagrant | client) kind=$1 ;;
*) usage ;;
esac
shift
steps=("$@")
[[ ${#steps[@]} -gt 0 ]] || steps=(stop kill pause disconnect)
for step in "${steps[@]}"; do
	case $step in
	stop | kill | pause | disconnect) ;;
	*) fail "there is no step '$step': stop, kill, pause, disconnect" ;;
	esac
done

# The Vagrantfile's client does the work.
if [[ $kind == vagrant ]]; then
	vagrant ssh client -c "failover ${steps[*]}" # with a terminal there, so that Ctrl-C reaches it
	mkdir -p "$logs"
	# A terminal would garble the archive. Vagrant 2.3 keeps --no-tty for itself, so the flag goes to ssh.
	vagrant ssh client -c "sudo tar -cf - -C /opt/tandem-lab/logs ." -- -T | tar -xf - -C "$logs"
	echo "They are copied from the client to this machine: $logs"
	exit
fi
[[ $kind != client || -e ssh.config ]] || fail "this machine is not the lab's client: vagrant ssh client -c failover"

# One of these says how a site of its kind is reached and harmed. Its function state
# prints what a balancer is: active, backup, …; nothing if it does not answer.
docker_site() {
	compose() { deploy/docker/compose.sh "$@"; }
	ids=() addresses=() # in the order of balancers
	local container name command address
	container=$(compose ps -q lb1)
	[[ -n $container ]] || fail "lb1 does not run: deploy/docker/up.sh"
	vip=172.30.42.42
	network=$(docker inspect -f '{{range $name, $_ := .NetworkSettings.Networks}}{{$name}}{{end}}' "$container")
	image=$(docker inspect -f '{{.Image}}' "$container")
	project=$(docker inspect -f '{{index .Config.Labels "com.docker.compose.project"}}' "$container")
	# A container in lb1's network belongs to the lab if it also has lb1's project or image.
	in_lab() {
		docker ps -q -f "network=$network" -f "label=com.docker.compose.project=$project"
		docker ps -q -f "network=$network" -f "ancestor=$image"
	}
	# The balancers are those whose host name is lb and a number, or whose command is lb.
	for container in $(in_lab | sort -u); do
		read -r name command < <(docker inspect -f '{{.Config.Hostname}} {{json .Config.Cmd}}' "$container") || continue
		[[ $name == lb[0-9]* || $command == '["lb"'* ]] || continue
		balancers+=("$name")
		ids+=("$container")
		address=$(docker inspect -f "{{(index .NetworkSettings.Networks \"$network\").IPAddress}}" "$container")
		addresses+=("$address")
	done
	((${#balancers[@]} > 1)) || fail "fewer than two balancers run: deploy/docker/up.sh"

	index() {
		local i
		for i in "${!balancers[@]}"; do
			[[ ${balancers[i]} != "$1" ]] || { echo "$i" && return; }
		done
	}
	id_of() { echo "${ids[$(index "$1")]}"; }
	on() { docker exec -i "$(id_of "$1")" "/usr/bin/$2" "${@:3}"; }
	state() { on "$1" tandem status < /dev/null 2> /dev/null | sed -n 's/^vip [^:]*: \([a-z]*\).*/\1/p'; }
	# The client is a container, since the host has no route to the VIP if the engine runs in a virtual machine.
	run_client() {
		exec docker run --rm --name "$project-client-$$" --network "$network" --cap-drop ALL --log-driver none \
			--entrypoint /usr/bin/tandem "$image" "$@"
	}
	stop_client() { kill "$client"; docker rm -f "$project-client-$$"; }
	harm_stop() { docker stop "$(id_of "$1")"; }
	heal_stop() { docker start "$(id_of "$1")"; }
	harm_kill() { docker kill "$(id_of "$1")"; }
	heal_kill() { docker start "$(id_of "$1")"; }
	harm_pause() { docker pause "$(id_of "$1")" && sleep 3; }
	heal_pause() { docker unpause "$(id_of "$1")"; }
	harm_disconnect() { docker network disconnect "$network" "$(id_of "$1")"; }
	heal_disconnect() { docker network connect --ip "${addresses[$(index "$1")]}" "$network" "$(id_of "$1")"; }
	collect_logs() {
		local container name
		docker ps -f "label=com.docker.compose.project=$project" > "$1/docker-ps"
		# The lab adds services that compose.yaml does not name.
		for container in $(docker ps -a -q -f "label=com.docker.compose.project=$project"); do
			name=$(docker inspect -f '{{.Name}}' "$container")
			docker logs "$container" > "$1/${name#/}.log" 2>&1
		done
	}
}

# This runs as root in the Vagrantfile's client, which deploy/vagrant/client.sh has prepared.
client_site() {
	vip=192.168.42.42 logs=$PWD/logs machines=() unplugged=5
	ssh=(ssh -T -F ssh.config -o ControlMaster=auto -o ControlPath="$work/%n" -o ControlPersist=30)
	on() { "${ssh[@]}" "$1" "$(printf '%q ' "${@:2}")"; }
	local name
	while read -r name; do
		if on "$name" true < /dev/null 2> "$work/error"; then
			machines+=("$name")
			[[ $name != lb* ]] || balancers+=("$name")
		elif [[ $name == lb* ]]; then
			fail "$name cannot be reached: $(< "$work/error")"$'\n'"Start it: vagrant up --provision $name"
		fi
	done < <(sed -n 's/^Host //p' ssh.config)
	if [[ $(systemd-detect-virt) == qemu ]]; then
		interval=100 unplugged=25 patience=300
		say "the machines are emulated: a takeover takes seconds, and on a busy host requests time out without any fault"
	fi
	# On an emulated machine 'tandem status' in a loop would take the processor from the balancer.
	state() { on "$1" systemctl show --value -p StatusText tandem < /dev/null 2> /dev/null | sed 's/[ ,].*//'; }
	on lb1 cat /usr/bin/tandem < /dev/null > "$work/tandem"
	chmod +x "$work/tandem"
	run_client() { exec "$work/tandem" "$@"; }
	stop_client() { kill "$client"; }
	harm_stop() { on "$1" systemctl stop tandem; }
	heal_stop() { on "$1" systemctl start tandem; }
	harm_kill() { on "$1" systemctl kill --kill-who=all -s KILL tandem; } # systemd starts it again
	heal_kill() { on "$1" systemctl start tandem; }
	harm_pause() { on "$1" systemctl kill --kill-who=all -s STOP tandem && sleep 3; }
	heal_pause() { on "$1" systemctl kill --kill-who=all -s CONT tandem; }
	# The client cannot reach a machine whose link is down, so the machine brings it up again by itself.
	harm_disconnect() {
		local link
		link=$(on "$1" ip -o -4 addr show to 192.168.42.0/24 | awk '$4 !~ /\/32/ { link = $2 } END { print link }')
		on "$1" systemd-run --quiet sh -c "sleep 1; ip link set $link down; sleep $unplugged; ip link set $link up"
	}
	heal_disconnect() { :; }
	collect_logs() {
		local name
		printf '%s running\n' "${machines[@]}" > "$1/vagrant-status"
		for name in "${machines[@]}"; do
			on "$name" journalctl --no-pager -o short-precise -u tandem -u tandem-agent > "$1/$name.log"
		done
	}
}

# find_roles sets active and backups. It asks all each time, since on a busy host the VIP may move meanwhile.
find_roles() {
	local name now states deadline=$((SECONDS + patience))
	while :; do
		active='' backups=() states=''
		for name in "${balancers[@]}"; do
			now=$(state "$name") || true
			states+=", $name is '${now:-silent}'"
			case $now in
			active) active=$name ;;
			backup) backups+=("$name") ;;
			esac
		done
		if [[ -n $active ]] && ((${#backups[@]} == ${#balancers[@]} - 1)); then return; fi
		((SECONDS < deadline)) || fail "one balancer must be active and the others backups, but after $patience s$states"
		sleep 0.5
	done
}

collect() {
	mkdir -p "$logs/$1"
	on "$2" tandem members < /dev/null > "$logs/$1/members"
	on "$2" tandem status < /dev/null > "$logs/$1/backends"
	on "$2" tandem template render /dev/stdin < deploy/examples/haproxy.cfg.tmpl > "$logs/$1/haproxy.cfg"
}

# measure FIRST LAST: of these lines of the client's, the longest time from one
# good answer to the next in ms, how many requests failed, and how many there were.
# A gap that is still open counts up to the last line.
measure() {
	LC_ALL=C awk -v first="$1" -v last="$2" '
		NR > last { exit }
		NR == 1 { before = $1 }
		{ good = $3 ~ /^[23]/ }
		NR >= first { requests++; failed += !good }
		NR >= first && $2 - before > outage { outage = $2 - before }
		good { before = $2 }
		END { printf "%.0f %d %d\n", outage * 1000, failed, requests }' "$logs/client"
}

# stalled FIRST LAST: for how many percent of the time of these lines the client was over 20 ms behind its schedule.
# It waits for no answer, so only a busy host can hold it up.
stalled() {
	sed -n "$1,$2p" "$logs/client" | LC_ALL=C sort -n | LC_ALL=C awk -v interval="$interval" '
		NR > 1 { gap = ($1 - before) * 1000; all += gap }
		gap > interval + 20 { late += gap - interval - 20 }
		{ before = $1 }
		END { printf "%.0f\n", all ? 100 * late / all : 0 }'
}

lines() { echo $(($(wc -l < "$logs/client"))); } # the wc of macOS pads its number

served() { [[ $(tail -n 1 "$logs/client") == *\ [23]?? ]]; }

# until_served waits for the end of an outage, so that all of it counts for the step in which it began.
until_served() {
	local deadline=$((SECONDS + patience))
	until served; do
		((SECONDS < deadline)) || { say "requests still fail after $patience s" && return; }
		sleep 0.5
	done
}

# until_taken_over waits until a backup is active, and sets other to it. It returns 1 if the site serves without that:
# the harmed balancer may be back, and have the VIP again, before the backups are asked.
until_taken_over() {
	local began=$SECONDS
	while :; do
		for other in "${backups[@]}"; do
			[[ $(state "$other") != active ]] || return 0
		done
		if ((SECONDS - began > patience / 6)) && served; then return 1; fi
		((SECONDS - began < patience)) || fail "no backup (${backups[*]}) has become active within $patience s"
		sleep 0.5
	done
}

# shielded COMMAND… runs in a process group of its own, which Ctrl-C does not reach. A fault that is
# interrupted halfway could take effect after its undoing.
shielded() {
	set -m
	"$@" < /dev/null > /dev/null &
	set +m
	pending=$!
	wait "$pending"
}

# report prints a row for each step that has begun.
report() {
	local i outage failed requests percent busy=''
	marks+=("$(lines)")
	printf '\n%-12s %-17s %9s %8s\n' step active "outage ms" "failed of requests"
	for i in "${!moves[@]}"; do
		read -r outage failed requests < <(measure $((marks[i] + 1)) "${marks[i + 1]}")
		# printf pads by bytes, so the arrows go in afterwards.
		printf '%-12s %-17s %9d %8d of %-8d\n' "${steps[i]}" "${moves[i]}" "$outage" "$failed" "$requests" | sed 's/>/→/g'
		percent=$(stalled $((marks[i] + 1)) "${marks[i + 1]}")
		((percent <= 5)) || busy+=", ${steps[i]} ($percent %)"
	done
	if [[ -n $busy ]]; then
		echo "This host was too busy to judge these steps, since even the client stood still for part of them:${busy#,}."
		echo "Try again when less is running."
	fi
	[[ -z $unfinished ]] || echo "The step $unfinished was cut short, so its row does not say what it costs."
	read -r outage failed requests < <(measure $((warm_up + 1)) "${marks[0]}")
	((failed == 0)) || echo "Before the first step, $failed of $requests requests failed, with an outage of $outage ms."
	cat << END

An outage is the longest time between two good answers. As in 'tandem demo', the client does not wait
for answers: it opens a connection every $interval ms. A request without an answer after a second has failed.
A step lasts until the next one begins, so it includes the return of the balancer.
The logs of each step are on $HOSTNAME, in: $logs
END
}

describe() {
	case $1 in
	stop) echo "the active is stopped, and hands over first" ;;
	kill) echo "the active is killed" ;;
	pause) echo "the active stands still for at least 3 s, and goes on" ;;
	disconnect) echo "the active is taken off the network" ;;
	esac
}

work=$(mktemp -d)
balancers=()
client=
pending= # the last shielded command
harmed=  # the balancer that an interrupted step must bring back
marks=() # the number of the client's lines before each step
moves=() # for each step, the balancers that were seen to be active
unfinished= # the step that is under way
exec 3>&1
clean_up() {
	trap '' HUP INT TERM PIPE
	exec >&3 # the interrupted command may have had its output redirected
	set +e # the terminal may be gone
	[[ -z $client ]] || { stop_client; wait "$client"; } > /dev/null 2>&1
	if [[ -n $harmed ]]; then
		say "bringing $harmed back"
		wait "$pending" 2> /dev/null
		shielded "heal_$step" "$harmed"
	fi
	rm -rf "$work"
	((${#moves[@]} == 0)) || report
}
trap clean_up EXIT
# Without a trap, bash goes on if the program that it waits for handles Ctrl-C itself, as ssh and docker do.
trap 'exit 130' INT
trap 'exit 141' PIPE
case $kind in
docker) docker_site ;;
client) client_site ;;
esac

mkdir -p "$logs"
: > "$logs/client" # the lines of an earlier run must not be counted
run_client demo-client --interval "${interval}ms" "$vip:80" > "$logs/client" &
client=$!
# A site that has just been started may not serve yet.
deadline=$((SECONDS + patience))
until served; do
	kill -0 "$client" 2> /dev/null || fail "the client has ended; if lb1's Tandem is older than this script, build the site again"
	((SECONDS < deadline)) || fail "http://$vip/ does not answer; 'tandem status' on a balancer says why"
	sleep 0.1
done
sleep 1 # the requests from before the first answer time out
warm_up=$(lines)

for step in "${steps[@]}"; do
	sleep 6 # a balancer that has just come back bears the silence of the other for longer
	until_served
	find_roles
	say "$step: $(describe "$step") ($active)"
	row=${#moves[@]}
	marks+=("$(lines)") moves+=("$active")
	unfinished=$step victim=$active harmed=$active
	shielded "harm_$step" "$victim"
	if until_taken_over; then
		moves[row]+=" > $other"
		say "$other is active"
	else
		say "no backup was seen to be active, but the site serves"
	fi
	collect "$step" "$other" || true # a report that times out must not end the run
	shielded "heal_$step" "$victim"
	harmed=
	find_roles
	[[ ${moves[row]} == *"$active" ]] || moves[row]+=" > $active"
	if [[ $active == "$victim" ]]; then say "$victim is back, and active again"; else say "$victim is back, as backup"; fi
	sleep 1
	until_served
	unfinished=
	collect_logs "$logs/$step"
done
until_served
if ! kill -0 "$client" 2> /dev/null; then
	moves=()
	fail "the client has ended early, so its requests say nothing about the steps"
fi
