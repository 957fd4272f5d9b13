# Bash sources this file before each script that the server runs (BASH_ENV). The script runs afterwards, unless this
# file exits.
QUARTET_RUN=${BASH_ENV%/*}
unset BASH_ENV
case ${0##*/} in
  wsrep_sst_mariabackup) ;;
  wsrep_sst_rsync)
    # If the joiner's host is gone or stops receiving, TCP would retry for 15 minutes, and the donor would not be Synced
    # meanwhile. With these options it gives up after a minute. The script calls rsync for directories through xargs.
    if [[ " $* " == *" --role donor "* ]]; then
      rsync() { command rsync "$@" --timeout=60 --contimeout=60; }
      xargs() { command xargs "$@" --timeout=60 --contimeout=60; }
    fi
    return 0
    ;;
  *) return 0 ;;
esac

# Runs a command. While the manager asks for it, the addresses of socat in it get TLS, and both ends need the
# certificate of a member. The sender loses its -u: it must read the session tickets, or closing would cut the transfer.
encrypted() {
  local word words=() run=$QUARTET_RUN
  local tls="cert=$run/member.pem,cafile=$run/ca.crt,verify=1"
  for word in "$@"; do
    [ ! -e "$run/encrypt-transfers" ] || case $word in
      -u) [[ " $*" != *" TCP:"* ]] || word=-t60 ;;
      TCP:*) word="OPENSSL:${word#*:},$tls,commonname=localhost" ;;
      TCP-LISTEN:*) word="OPENSSL-LISTEN:${word#*:},$tls" ;;
    esac
    words+=("$word")
  done
  command "${words[@]}"
}
# The joiner listens for the first time through it.
timeout() { encrypted timeout "$@"; }

# Before an SST the script sleeps for 10 s, until the joiner listens for the second time. Instead, socat retries for 10
# s. The last option (IPPROTO_TCP, TCP_USER_TIMEOUT, ms) makes the donor give up after a minute, as above.
sleep() { [ "$*" = 10 ] || command sleep "$@"; }
socat() {
  case ${*: -1} in
    TCP:*) set -- "$@,retry=50,interval=0.2,connect-timeout=1,setsockopt-int=6:18:60000" ;;
  esac
  encrypted socat "$@"
}

# If the joiner needs only an IST, the donor sends it three small files, named as in MariaDB's script. That script takes
# a second of CPU time for this, during which the donor is not Synced and would lose its clients.
#
# The joiner requests the transfer only after it has started to listen. If the connection fails, the joiner is gone.
GONE=111
announce_ist() (
  set -uo pipefail
  for word in "$@"; do
    case ${option-} in
      --role) role=$word ;;
      --address) address=$word ;;
      --gtid) gtid=$word ;;
      --gtid-domain-id) domain=$word ;;
    esac
    option=$word
    [ "$word" != --bypass ] || is_ist=yes
  done
  # An address with an @ contains a secret that must be sent back. MariaDB's script does that.
  [[ "${role-} ${is_ist-}" = "donor yes" && $address != *@* ]] || return
  eval "$(grep -E "^(INFO|DONOR_INFO|IST)_FILE='[a-z_]+'$" "$0")"
  files=("$INFO_FILE" "$DONOR_INFO_FILE" "$IST_FILE")
  folder=$(mktemp -d) && cd "$folder" || return
  trap 'rm -r "$folder"' EXIT
  echo "$gtid ${domain-0}" | tee "$INFO_FILE" >"$DONOR_INFO_FILE"
  echo 1 >"$IST_FILE"
  mbstream -c "${files[@]}" >all || return
  encrypted socat -u stdio "TCP:${address%%/*},connect-timeout=5" <all || return "$GONE"
  printf 'continue\ndone %s\n' "$gtid"
)
announce_ist "$@"
announced=$?
if [ $announced = 0 ] || [ $announced = "$GONE" ]; then exit $announced; fi
