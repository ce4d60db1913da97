#!/bin/sh
# Shows a stale read at a member that is cut off: quorate cluster run -- examples/stale_read.sh
set -eu

quorate put colour red
cut_off=$(quorate cluster isolate leader | grep -o '127\.0\.0\.1:[0-9]*')
quorate put colour green

echo "eventual: $(quorate get colour --endpoints "$cut_off" --consistency eventual)"
echo "linearizable: $(quorate get colour --endpoints "$cut_off" --timeout 1s || echo no answer)"

quorate cluster heal
echo "eventual, after healing: $(quorate get colour --endpoints "$cut_off" --consistency eventual)"
