# Shared by the scripts that test a client. Enters a temporary directory, and starts the program $1 there without data.
# Sets `http` and `etcd` to its addresses. The node and the directory end with the script.
program=$(realpath "$1")
work=$(mktemp -d)
cd "$work"
mkfifo output
"$program" start --data-dir data --http 127.0.0.1:0 --etcd 127.0.0.1:0 > output 2> node.log &
node=$!
trap 'kill $node || true; wait; rm -rf "$work"' EXIT
exec 3< output
http= etcd=
until [[ $http && $etcd ]]; do
  read -r -t 60 line <&3 || { echo "the node did not start:"; cat node.log; exit 1; } >&2
  case $line in
    'http listening on '*) http=${line##* } ;;
    'etcd listening on '*) etcd=${line##* } ;;
  esac
done
