#!/bin/sh
# Uses the daemon of `ringipam.toml` by commands.
set -eu

is() { # is EXPECTED COMMAND…
    expected=$1
    shift
    found=$("$@")
    [ "$found" = "$expected" ] || { echo "$*: $found, not $expected" >&2 && exit 1; }
}
fails() { # fails STATUS COMMAND…
    expected=$1 status=0
    shift
    "$@" 2>error || status=$?
    [ "$status" = "$expected" ] || { echo "$*: status $status, not $expected: $(cat error)" >&2 && exit 1; }
}

ringipam prime --timeout 10
is 10.32.0.2/16 ringipam allocate c1
is '10.32.0.2/16
fd00:32::2/64' ringipam allocate c1 --subnet 10.32.0.0/16 --subnet fd00:32::/64 --timeout 5
is 10.32.0.9/16 ringipam claim db 10.32.0.9/16
fails 1 ringipam claim c2 10.32.0.9/16
fails 1 ringipam lookup c9
fails 2 ringipam allocate
fails 3 ringipam status --socket /nowhere
ringipam lookup c1 --json | grep -q '"address": "fd00:32::2"'
ringipam list --cluster --class static --sort id | grep -q 'db.*host1'
ringipam list --csv --id 'c*' | grep -q 'lease,id'
ringipam list --by class --json | grep -q '"rows"'
ringipam status | grep -q ready
ringipam status --json | grep -q '"ranges"'
ringipam ring | grep -q fd00:32::
ringipam why 10.32.0.9 | grep -q db
is 'no other peers' ringipam peers
is 'no conflicts' ringipam conflicts
ringipam history 10.32.0.9 --json | grep -q '"owner"'
ringipam connect 127.0.0.1:1
ringipam forget 127.0.0.1:1
ringipam range list --json | grep -q 10.32.0.0/12
fails 2 ringipam range add 10.48.0.0/16
ringipam range add 10.48.0.0/16 --yes | grep -q 10.48.0.0/16
ringipam backup copy --data-dir data
fails 1 ringipam backup copy --data-dir data

ringipam apply plan.toml --dry-run | grep -q 'pool pods'
ringipam apply plan.toml --yes
ringipam export >exported.toml
ringipam apply exported.toml --yes
is 10.40.0.4/16 ringipam allocate pod --pool pods
ringipam usage | grep -q pods
ringipam groups | grep -q web
ringipam routes --no-test
ringipam addresses
ringipam machine list
printf '[pool.more]\ncidr = "10.46.0.0/24"\n' >more.toml
ringipam apply more.toml --merge --yes
ringipam export | grep -q 'all pods'
: >empty.toml
ringipam release pod
ringipam network remove apart
ringipam apply empty.toml --yes

echo db >live
ringipam reconcile --live-ids live --older-than 0 --label runtime=mine --dry-run
is 'released 10.32.0.2/16 of c1
released fd00:32::2/64 of c1' ringipam reconcile --live-ids live --older-than 0
ringipam release db 10.32.0.9
fails 1 ringipam release db

is 10.32.0.20/16 ringipam claim noted 10.32.0.20 --description 'rack 3' --label team=web
ringipam allocate other --description 'rack 4' --label team=db
ringipam lookup noted --json | grep -q 'rack 3'
ringipam list --xlsx leases.xlsx
ringipam import leases.xlsx --dry-run | grep -q 'there already: 2'
echo noted >live
echo other >live2
ringipam reconcile --live-ids live --live-ids live2 --older-than 0
ringipam release noted
ringipam release other

printf 'Name,IP address,MAC\nprinter1,10.47.0.20/24,\nnas1,10.47.0.30/24,02:00:5e:10:00:01\n' >office.csv
ringipam import office.csv --yes
is 10.47.0.20/24 ringipam lookup printer1
ringipam list --mac 02-00-5E-10-00-01 | grep -q 10.47.0.30
ringipam machine add nas2 --mac 0200.5e10.0002 --description 'in stock'
ringipam machine list | grep -q 'in stock'
ringipam machine remove nas1
ringipam machine remove nas2
ringipam release printer1 10.47.0.20
ringipam apply empty.toml --yes
ringipam hand-back networks --network web=10.32.0.0/24
fails 1 ringipam open

ringipam apply plan.toml --yes
ringipam token add deploy --role allocate --tenant acme --expires 90d >acme.token
test -s acme.token
token=$(ringipam token list | awk '$2 == "deploy" && $4 == "acme" { print $1 }')
ringipam token revoke "$token"
ringipam audit --since 1h | grep -q revoke_token
ringipam audit --json | grep -q '"operation"'
ringipam names add web 'web-[0-9]{2}' --pool team
is 'web-01 10.43.1.1/24' ringipam names lease web user:db7
is 'web-42 10.43.1.42/24' ringipam names claim web-42 db8
fails 1 ringipam names claim web-42 db9
ringipam names list | grep -q 'web-42.*db8'
fails 1 ringipam names remove web
ringipam release user:db7
ringipam release db8
ringipam names remove web
is 'no addresses are kept' ringipam kept list
fails 1 ringipam kept forget db/pg-0
ringipam network remove apart
ringipam apply empty.toml --yes

ringipam claim old 10.48.0.9/16
ringipam range drain 10.48.0.0/16
ringipam range list 10.48.0.0/16 | grep -q '10.48.0.9/16.*old'
fails 1 ringipam range retire 10.48.0.0/16
ringipam release old
ringipam range retire 10.48.0.0/16
fails 1 ringipam claim old 10.48.0.9/16
ringipam range restore 10.48.0.0/16 --yes

printf '| Name | IP address |\n|---|---|\n| camera1 | 10.47.0.40/24 |\n' >office.md
ringipam import office.md --dry-run --json | grep -q 10.47.0.0/24
fails 1 ringipam dns list

ringipam network create staging --size 24 --json | grep -q '"changed": true'
ringipam network create staging --size 24 --json | grep -q '"changed": false'
ringipam network list | grep -q staging
ringipam network remove staging
ringipam network create both --size 24 --ipv6 --json | grep -q both.v6
ringipam network remove both
ringipam tunnels --json | grep -q '"state": "off"'
ringipam tunnels off
ringipam release nobody --if-needed
fails 1 env RINGIPAM_ERRORS=json ringipam release nobody
grep -q '"not_found"' error

fails 1 ringipam leave --yes
fails 1 ringipam rejoin --yes
ringipam unit | grep -q ExecStart
