"""Goal: an instance follows orders that come in quick succession.

Method: a MySQL instance without storage nodes, which gets as far as the start of its promotion.
"""

import asyncio
from dataclasses import replace

from boreal.engines import MYSQL
from boreal.engines.mysql.binaries import MysqlBinaries
from boreal.system.accounts import Account
from compute_node.cluster_view import ClusterView
from compute_node.config import ComputeConfig
from compute_node.engines import InstanceSpec
from compute_node.engines.mysql.instance import MysqlInstance
from compute_node.engines.mysql.server.user_settings import UserSettings
from compute_node.incarnation import Incarnation, IncarnationState
from compute_node.orders import Order, OrderKind, Orders
from compute_node.replay_delay import ReplayDelay
from compute_node.storage.bundle_choice import BundleChoice
from compute_node.storage.volume_client import VolumeClient


async def test_an_order_update_with_former_gone_does_not_abort_the_promotion(tmp_path):
    orders, storage = Orders(), VolumeClient("vol", 2, engine=MYSQL)
    write = Order(kind=OrderKind.WRITE, volume="vol", epoch=3)

    def give_the_next_order():
        if incarnation.state is IncarnationState.READER:
            asyncio.get_running_loop().call_later(0.01, orders.give, write)
        elif incarnation.state is IncarnationState.PROMOTING:
            orders.give(replace(write, former_gone=True))
            asyncio.get_running_loop().call_later(0.01, instance.request_stop)

    incarnation = Incarnation(give_the_next_order)
    config = ComputeConfig(
        name="db-2",
        data_dir=tmp_path,
        engine_dir=tmp_path,
        host="",
        control="",
        port=0,
        postgres_port=0,
        master_password="",
    )
    spec = InstanceSpec(
        storage=storage,
        incarnation=incarnation,
        orders=orders,
        bundle_choice=BundleChoice(),
        view=ClusterView(),
        report_now=lambda: None,
        check_token=None,
        call_aws=None,
        replay_delay=ReplayDelay(),
    )
    binaries = MysqlBinaries(home=tmp_path, account=Account.current())
    instance = MysqlInstance(config, binaries, tmp_path, UserSettings(config), spec)
    orders.give(Order(kind=OrderKind.READ, volume="vol", epoch=2))
    try:
        await instance.run()
    finally:
        await storage.close()
    assert storage.epoch == 3
