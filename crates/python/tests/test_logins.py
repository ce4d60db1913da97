import pytest

import quorate


@pytest.mark.quorate_cluster(tls=True)
def test_a_client_logs_in_over_tls_and_follows_a_new_password(quorate_cluster, tmp_path):
    cluster, file = quorate_cluster, tmp_path / "password"
    file.write_text("first")
    cluster.run("role", "add", "shop")
    cluster.run("role", "grant", "shop", "readwrite", "shop/", "--prefix")
    for name in ("root", "shop"):
        cluster.run("user", "add", name, "--role", name, "--new-password-file", str(file))
    cluster.run("auth", "enable")
    cluster.env |= {"QUORATE_USER": "root", "QUORATE_PASSWORD": "first"}

    store = cluster.connect(user="shop", password=file.read_text, timeout=30)
    with pytest.raises(quorate.PermissionDenied):
        store.get("payroll")
    with store.lock("shop/lock") as lock:
        file.write_text("second")
        cluster.run("user", "passwd", "shop", "--new-password-file", str(file))
        lock.put("shop/1", "paid")
    assert cluster.connect(token=cluster.run("auth", "login").strip()).get("shop/1").text == "paid"

    stale = cluster.connect(user="shop", password=["first"].pop)  # The second call raises.
    with pytest.raises(quorate.Unauthenticated):
        stale.get("shop/1")
    with pytest.raises(quorate.Invalid, match="missing"):
        cluster.connect(tls=quorate.Tls(tmp_path / "missing.pem"))
