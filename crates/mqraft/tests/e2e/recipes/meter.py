"""A Modbus device whose first register counts the reads. It prints each count."""

import sys

from pymodbus.server import StartTcpServer
from pymodbus.simulator import DataType, SimData, SimDevice


async def count(_function: int, _start: int, _address: int, _count: int, registers: list[int], _values: object) -> None:
    registers[0] += 1
    print(registers[0], flush=True)


registers = SimData(0, values=[0, 230], datatype=DataType.REGISTERS)
StartTcpServer(SimDevice(1, simdata=[registers], action=count), address=(sys.argv[1], 502))
