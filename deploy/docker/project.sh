# shellcheck shell=sh
# Sets project to the name of the lab's Compose project, and ends the script if that has containers of somebody else.
# Compose knows a project only by its name, and would replace or remove them. Source this file in its own folder.

fail() { printf '%s\n' "$@" >&2 && exit 1; }

# sort_containers PROJECT sets own to its containers that come from this folder's compose.yaml, and foreign to the rest.
sort_containers() {
	own='' foreign='' label=com.docker.compose.project
	# Compose ignores a container without the second label: that has only inherited the first from its image.
	containers=$(docker ps -a -f "label=$label=$1" -f label=com.docker.compose.oneoff \
		--format "{{.Names}}|{{.Label \"$label.config_files\"}}|{{.Label \"$label.working_dir\"}}")
	while IFS='|' read -r container files folder; do
		[ -n "$container" ] || continue
		# shellcheck disable=SC3013 # dash, bash and BusyBox all have -ef
		if [ "$folder" -ef . ] && [ "${files#*compose.yaml}" != "$files" ]; then
			own="$own $container"
		else
			foreign="$foreign $container" foreign_folder=$folder foreign_file=${files%%,*}
			case $foreign_file in /*) ;; *) foreign_file=$folder/$foreign_file ;; esac
		fi
	done <<- END
		$containers
	END
}

is_own() { case "$own " in *" $1 "*) ;; *) return 1 ;; esac; }

# is_gone FOLDER fails if it exists, or might: a folder that this user cannot enter hides what is below it.
is_gone() {
	above=$1
	until [ -e "$above" ] || [ -L "$above" ]; do above=$(dirname "$above"); done
	[ "$above" != "$1" ] && [ -x "$above" ]
}

# Compose shortens a name in the same way. That also removes quotes and spaces.
shorten() { tr '[:upper:]' '[:lower:]' | tr -cd 'a-z0-9_-'; }

name_in_env_file=$(grep -Es '^[[:space:]]*(export[[:space:]]+)?COMPOSE_PROJECT_NAME[[:space:]]*=' .env |
	tail -n 1 | sed 's/^[^=]*=//; s/[[:space:]]#.*//' | shorten)

# Without a name Compose takes that of the folder, and so did the lab up to version 1.5.
unnamed=docker
project=$(printf %s "${COMPOSE_PROJECT_NAME:-$name_in_env_file}" | shorten)
if [ -z "$project" ]; then
	sort_containers $unnamed
	if [ -n "$own" ]; then project=$unnamed; else project=tandem-lab; fi
fi
export COMPOSE_PROJECT_NAME="$project"

sort_containers "$project"
if [ -n "$foreign" ]; then
	printf '%s\n' "Nothing was changed: the Compose project '$project' has containers that are not from $PWD/compose.yaml:" \
		" $foreign" >&2
	[ -z "$own" ] || fail "This lab has containers under that name, too. Remove only the lab, and then start it again:" \
		"  docker rm -f$own && docker network rm ${project}_site"
	if [ -n "$foreign_folder" ]; then
		! is_gone "$foreign_folder" ||
			fail "They come from $foreign_folder, which is gone. If you have moved this clone, remove them: docker rm -f$foreign"
		echo "They come from $foreign_file." >&2
		[ "${foreign_file##*/}" != compose.yaml ] || echo "If that is the lab of another clone, you can end it there." >&2
	fi
	fail "To leave them as they are, set COMPOSE_PROJECT_NAME to a name that is free."
fi
