"""The clock that measures each node's CPU time, against a scripted machine."""

from types import SimpleNamespace

from netsim.engine import cpu_clock


def test_time_of_other_processes_is_left_out_and_the_kernel_is_seldom_asked(monkeypatch):
    machine = SimpleNamespace(real_ns=7_000, cpu_ns=0, system_calls=0)

    def thread_time_ns():
        machine.system_calls += 1
        return machine.cpu_ns

    def read_after(busy_us, waiting_us=0):
        machine.cpu_ns += 1000 * busy_us
        machine.real_ns += 1000 * (busy_us + waiting_us)
        return clock.read() // 1000

    monkeypatch.setattr(cpu_clock, "perf_counter_ns", lambda: machine.real_ns)
    monkeypatch.setattr(cpu_clock, "thread_time_ns", thread_time_ns)
    clock = cpu_clock.CpuClock()
    assert [read_after(100) for _ in range(5)] == [100, 200, 300, 400, 500]
    assert machine.system_calls == 1
    assert read_after(100, waiting_us=4_000) == 600
    assert read_after(10, waiting_us=200) == 810  # too short to be noticed
    assert read_after(10, waiting_us=4_000) == 810
    assert read_after(1_000) == 1_620
