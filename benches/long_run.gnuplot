# Draws the data of long_run.py. Usage: gnuplot -c long_run.gnuplot FILE.csv FILE.svg
set datafile separator comma
set terminal svg size 900,780 font "sans-serif,12" background "white" noenhanced
set output ARG2
set multiplot layout 3,2

# The colors of Okabe and Ito, which remain distinct with color blindness.
set linetype 1 linecolor rgb "#0072b2" linewidth 2
set linetype 2 linecolor rgb "#d55e00" linewidth 2
set linetype 3 linecolor rgb "#009e73" linewidth 2
set linetype 4 linecolor rgb "#cc79a7" linewidth 2
set linetype 5 linecolor rgb "#e5e5e5" linewidth 1
set style data lines
set border 3
set tics nomirror
set grid ytics linetype 5
set ytics scale 0
set key below horizontal samplen 1 Left reverse font ",11" width -1
set lmargin 8
set xlabel "Minute" offset 0,0.5
set xrange [0:*] noextend
set yrange [0:*]
set offsets 0, 0, graph 0.05, 0

set title "Events per second (one of ten endpoints fails)"
plot ARG1 using "minute":"published_per_s" title "published", "" using "minute":"delivered_per_s" title "delivered"

set title "From publishing to arrival, ms"
plot ARG1 using "minute":"p99_ms" title "99th percentile", "" using "minute":"p50_ms" title "median"

set title "Memory, MB"
plot ARG1 using "minute":"surehook_mb" title "surehook", "" using "minute":"postgresql_mb" title "PostgreSQL"

set title "CPU, % of a core"
plot ARG1 using "minute":"surehook_cpu_percent" title "surehook", "" using "minute":"postgresql_cpu_percent" title "PostgreSQL"

set title "History with its indexes, MB"
plot for [table in "events deliveries attempts"] ARG1 using "minute":(column(table."_mb")) title table

set title "Queue tables with their indexes, MB"
plot ARG1 using "minute":"staged_mb" title "staged", "" using "minute":"lanes_mb" title "lanes", \
     "" using "minute":"dead_letters_mb" title "dead letters"

unset multiplot
