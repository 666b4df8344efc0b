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
			foreign="$foreign $container" foreign_folder=$folder
		fi
	done <<- END
		$containers
	END
}

is_own() { case "$own " in *" $1 "*) ;; *) return 1 ;; esac; }

# Without a name Compose takes that of the folder, and so did the lab up to version 1.5.
unnamed=docker
project=${COMPOSE_PROJECT_NAME:-$(grep -s '^COMPOSE_PROJECT_NAME=' .env | tail -n 1 | cut -d = -f 2)}
# Compose shortens a name in the same way.
project=$(printf %s "$project" | tr '[:upper:]' '[:lower:]' | tr -cd 'a-z0-9_-')
if [ -z "$project" ]; then
	sort_containers $unnamed
	if [ -n "$own" ]; then project=$unnamed; else project=tandem-lab; fi
fi
export COMPOSE_PROJECT_NAME="$project"

sort_containers "$project"
if [ -n "$foreign" ]; then
	echo "Nothing was changed: the Compose project '$project' has containers that are not from $PWD/compose.yaml:" >&2
	[ -n "$own" ] || [ -d "${foreign_folder:-.}" ] || fail " $foreign" \
		"They come from $foreign_folder, which is gone. If you have moved this clone, remove them: docker rm -f$foreign"
	[ -n "$own" ] || fail " $foreign" "They come from ${foreign_folder:-another folder}." \
		"If they are the lab of another clone, end that. Otherwise set COMPOSE_PROJECT_NAME to a name that is free."
	fail " $foreign" "This lab still runs under that name, too. Remove only the lab, and then start it again:" \
		"  docker rm -f$own && docker network rm ${project}_site"
fi
