package workload

import (
	"math"
	"testing"
	"time"
)

func TestRecorder(t *testing.T) {
	r := newRecorder()
	for i := 1; i <= 1000; i++ {
		r.add(time.Duration(i) * time.Microsecond)
	}
	q := r.quantiles()
	near := func(got time.Duration, want float64) bool {
		return math.Abs(float64(got)/float64(time.Microsecond)-want) <= want/1000+1
	}
	if q.Count != 1000 || !near(q.P50, 500) || !near(q.P90, 900) || !near(q.P99, 990) || !near(q.Max, 1000) {
		t.Errorf("%+v", q)
	}
}

func TestRecorderClampsOutOfRange(t *testing.T) {
	r := newRecorder()
	r.add(-time.Second)
	r.add(0)
	r.add(time.Hour)
	if q := r.quantiles(); q.Count != 3 || q.Max < longest {
		t.Errorf("%+v", q)
	}
}

func TestJain(t *testing.T) {
	for _, c := range []struct {
		shares []int64
		want   float64
	}{
		{[]int64{5, 5, 5, 5}, 1}, {[]int64{8, 0, 0, 0}, 0.25}, {[]int64{3, 1}, 0.8}, {[]int64{0, 0}, 0},
	} {
		if got := jain(c.shares); math.Abs(got-c.want) > 1e-9 {
			t.Errorf("%v: %v, want %v", c.shares, got, c.want)
		}
	}
}

func TestSteady(t *testing.T) {
	// A ZooKeeper ensemble that has just started. Its rate ended up at about 2,050.
	jvm := []float64{
		671, 708, 1214, 1531, 1620, 1456, 1653, 1753, 1795, 1776, 1888, 2025, 1819, 1618, 2199, 1789, 1685, 1871,
		1810, 1868, 2108, 1883, 2288, 2068, 2217, 1994, 2091, 1851, 1952, 2200, 2048, 1968, 1976, 2027, 1992, 2161,
	}
	for n := range 21 {
		if steady(jvm[:n], 0.95) {
			t.Errorf("steady after %d trials", n)
		}
	}
	if !steady(jvm, 0.95) || !steady([]float64{245, 252, 212, 226, 247, 246}, 0.95) {
		t.Error("a level rate is not steady")
	}
}
