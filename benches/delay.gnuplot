# Draws the data of delay.py. Usage: gnuplot -c delay.gnuplot FILE.dat FILE.svg 'LABEL...'
#
# The data has a block for each label, and a line for each load: the offered rate, 1 if the producers fell behind it,
# then the median, minimum and maximum of the rounds' p50, and the same of their p99.
stats ARG1 using 1:2 name "LOAD" nooutput
stats ARG1 using 4:8 name "DELAY" nooutput

# An opaque background keeps the plot readable on a dark page.
set terminal svg size 860,420 font "sans-serif,14" background "white" noenhanced
set output ARG2

# The colors of Okabe and Ito, which remain distinct with color blindness.
set linetype 1 linecolor rgb "#0072b2" linewidth 2
set linetype 2 linecolor rgb "#d55e00" linewidth 2
set linetype 3 linecolor rgb "#009e73" linewidth 2
set linetype 5 linecolor rgb "#e5e5e5" linewidth 1
set border 3
set tics nomirror
set grid ytics linetype 5
set key top left Left reverse samplen 2

set xlabel "Offered events per second"
set xrange [0:1.06 * LOAD_max_x]
set xtics 100 * ceil(LOAD_max_x / 600.0)
set ylabel "From COMMIT to arrival, ms"
set logscale y
set yrange [10**floor(log10(DELAY_min_x)):1.5 * DELAY_max_y]
set ytics scale 0 (1)
set for [power = -1:4] ytics add (10.0**power, 3 * 10.0**power)

note = "Medians and ranges of the rounds."
if (LOAD_max_y > 0) {
    note = note . " Hollow points: the producers fell behind the offered rate."
}
set label 1 note at screen 0.5, 0.035 center font ",13"

# A circle, a square and a triangle.
filled(series) = int(word("7 5 9", series))
# A small shift keeps the ranges of one load apart.
shifted(rate, series) = rate + (series - 1.5) * LOAD_max_x / 80
count = words(ARG3)

set multiplot layout 1,2 margins 0.1, 0.98, 0.21, 0.9 spacing 0.08
do for [panel = 1:2] {
    set title word("p50 p99", panel) offset 0,-0.5
    mid = 3 * panel
    plot for [s = 1:count] ARG1 index (s - 1) using (shifted($1, s)):mid:(column(mid + 1)):(column(mid + 2)) \
             with yerrorbars linetype s linewidth 1 pointtype -1 notitle, \
         for [s = 1:count] ARG1 index (s - 1) using (shifted($1, s)):mid \
             with linespoints linetype s pointtype filled(s) title word(ARG3, s), \
         for [s = 1:count] ARG1 index (s - 1) using (shifted($1, s)):($2 > 0 ? column(mid) : NaN) \
             with points linecolor rgb "white" pointtype filled(s) pointsize 0.65 notitle

    unset key
    unset ylabel
    unset label 1
}
unset multiplot
