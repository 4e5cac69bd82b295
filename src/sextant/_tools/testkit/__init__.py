"""Public fakes and the in-process cluster for tests of programs that use Kubernetes."""
