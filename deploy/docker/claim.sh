#!/bin/sh
# Makes sure that the lab's name, its subnet and the names of these images are free or its own: claim.sh [IMAGE…]
set -eu
cd "$(dirname "$0")"
# shellcheck source=deploy/docker/project.sh
. ./project.sh

[ "$project" != $unnamed ] || [ -z "$own" ] ||
	fail "This lab has containers under its old name, '$unnamed', which it shares with any project in a folder of that name." \
		"Remove them, and then repeat this command: deploy/docker/compose.sh down --remove-orphans"

subnet=172.30.42.0/24
taken=$(docker network ls -q | xargs docker network inspect -f '{{.Name}}{{range .IPAM.Config}} {{.Subnet}}{{end}}' |
	awk -v own="${project}_site" -v subnet=$subnet '
		function first(net, part) {
			split(net, part, "[./]")
			return ((part[1] * 256 + part[2]) * 256 + part[3]) * 256 + part[4]
		}
		function last(net) { return first(net) + 2 ^ (32 - substr(net, index(net, "/") + 1)) - 1 }
		$1 != own {
			for (i = 2; i <= NF; i++)
				if ($i !~ /:/ && first($i) <= last(subnet) && first(subnet) <= last($i)) print "  " $1 " has " $i
		}')
[ -z "$taken" ] || fail "The lab needs the subnet $subnet, which overlaps with another network of Docker:" "$taken" \
	"End the project that it belongs to, or remove it if it is unused: docker network rm NAME"

for image; do
	entrypoint=$(docker image inspect -f '{{json .Config.Entrypoint}}' "$image" 2> /dev/null) || continue
	case $entrypoint in
	'["/usr/bin/tandem"'*) ;;
	*) fail "The lab would replace the image '$image', which is not Tandem's. Give that another name first." ;;
	esac
done

# With a name in .env, a plain 'docker compose' finds the lab, too. But that names the project of every file in this folder,
# so a site of traefik.yaml that was started without a name would no longer find its volumes. An old lab has left volumes
# of the same names, and nothing tells the two apart.
[ "$project" = tandem-lab ] && [ -z "$name_in_env_file" ] || exit 0
if docker volume inspect ${unnamed}_lb1 > /dev/null 2>&1; then
	cat <<- END
		The volume ${unnamed}_lb1 may hold the state of a site of traefik.yaml, so this folder keeps the project name '$unnamed'.
		For the lab, use deploy/docker/compose.sh or give Compose '-p $project'. Without that it may hit another project.
		If you have no such site, an earlier lab has left the volume. Then remove it, and repeat this command:
		  docker volume rm ${unnamed}_lb1 ${unnamed}_lb2
	END
else
	{ grep -s . .env || true; echo "COMPOSE_PROJECT_NAME=$project"; } > .env.new
	mv -f .env.new .env # it may be root's, after a run with sudo
fi
